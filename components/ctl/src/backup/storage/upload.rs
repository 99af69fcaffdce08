//! The progress of an upload, of which neither S3 nor its library tells anything. The connection shares a piece of the body only
//! while it writes that piece, so the first shared one is the upload's position.

use std::time::Duration;

use client::Bytes;
use futures::TryStreamExt;
use http_body_util::BodyExt;
use object_store::{
    PutPayload,
    client::{HttpError, HttpRequest},
};
use tokio::time::{Instant, sleep};

const PIECE_BYTES: usize = 16 << 10;
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The most bytes that a socket holds, and the least rate at which they leave: four uploads share 2 Mbit/s.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
const BYTES_PER_SECOND_MIN: usize = 56 << 10;

pub(super) struct Upload(PutPayload);

impl Upload {
    /// Divides the body of a request into pieces.
    pub(super) async fn watch(request: &mut HttpRequest) -> Result<Upload, HttpError> {
        let parts: Vec<_> = request.body().clone().into_data_stream().try_collect().await?;
        let pieces: PutPayload =
            parts.iter().flat_map(|part| part.chunks(PIECE_BYTES)).map(Bytes::copy_from_slice).collect();
        // The library names the length of other requests only if their body is in one piece.
        if request.headers().contains_key("content-length") && pieces.content_length() > PIECE_BYTES {
            *request.body_mut() = pieces.clone().into();
        }
        Ok(Upload(pieces))
    }

    /// Waits until no piece has moved for `time`, and for the time in which the socket empties.
    pub(super) async fn silence(&self, time: Duration) {
        let seconds = self.0.content_length().min(BUFFERED_BYTES_MAX) / BYTES_PER_SECOND_MIN;
        let (mut position, mut moved_at) = (None, Instant::now());
        while moved_at.elapsed() < time + Duration::from_secs(seconds as u64) {
            sleep(LOOK_INTERVAL).await;
            if self.position() != position {
                (position, moved_at) = (self.position(), Instant::now());
            }
        }
    }

    fn position(&self) -> Option<usize> {
        self.0.iter().position(|piece| !piece.is_unique())
    }
}

#[cfg(test)]
mod tests {
    use object_store::{
        ClientOptions,
        client::{HttpConnector, ReqwestConnector},
    };
    use tokio::{io::AsyncReadExt, net::TcpSocket, time::timeout};

    use super::*;

    async fn request(url: &str, size_bytes: usize) -> (Upload, HttpRequest) {
        let mut request = HttpRequest::new(vec![0; size_bytes].into());
        (*request.method_mut(), *request.uri_mut()) = (reqwest::Method::PUT, url.parse().unwrap());
        request.headers_mut().insert("content-length", size_bytes.into());
        (Upload::watch(&mut request).await.unwrap(), request)
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_counts_from_the_last_piece() {
        let ((upload, mut request), began) = (request("/", 3 * PIECE_BYTES).await, Instant::now());
        tokio::spawn(async move {
            while let Some(_piece) = request.body_mut().frame().await {
                sleep(Duration::from_millis(19_100)).await;
            }
        });
        upload.silence(Duration::from_secs(20)).await;
        assert_eq!(began.elapsed().as_secs(), 58 + 20);
    }

    #[tokio::test]
    async fn the_position_follows_a_real_connection() {
        #[expect(deprecated, reason = "it is the command's provider")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(256 << 10).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let (upload, request) =
            request(&format!("http://{}", listener.local_addr().unwrap()), 64 << 20).await;
        let options = ClientOptions::new().with_allow_http(true).with_no_system_certificates(true);
        let client = ReqwestConnector::default().connect(&options).unwrap();
        tokio::spawn(async move { client.execute(request).await });
        let (mut server, _) = listener.accept().await.unwrap();
        for least in [500, 1_000] {
            server.read_exact(&mut vec![0; 512 * PIECE_BYTES]).await.unwrap();
            let reached = async {
                while upload.position() < Some(least) {
                    sleep(Duration::from_millis(1)).await;
                }
            };
            timeout(Duration::from_secs(20), reached).await.unwrap();
        }
    }
}
