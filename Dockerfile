# docker build --build-arg BUILD_COMMIT=$(git describe --always --dirty) -t sheaf .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
ARG PROFILE=production
ARG BUILD_COMMIT
RUN make build && make install DESTDIR=/image

FROM debian:bookworm-slim
# Backups to S3 need the public roots of TLS.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
COPY --from=build /image/usr/local /usr/local
RUN useradd --system --uid 999 sheaf && install -d -o sheaf /var/lib/sheaf
# Kubernetes' runAsNonRoot accepts only a number.
USER 999
VOLUME /var/lib/sheaf
EXPOSE 20160
# A store also needs --advertise-addr, --certs (or --insecure), and --join (or --single).
ENV SHEAF_DEFAULT_DATA_DIR=/var/lib/sheaf SHEAF_DEFAULT_LISTEN_ADDR=[::]:20160
ENTRYPOINT ["sheaf"]
CMD ["--help"]
