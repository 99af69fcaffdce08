#!/usr/bin/env bash
# Installs the stock clients of tests/clients into a folder: a virtual environment for Python, programs for Go, Rust and
# Java, promtool and etcd.
set -euo pipefail
folder=$1
sources=$(cd "$(dirname "$0")/../tests/clients" && pwd)
mkdir -p "$folder"
if [ ! -x "$folder/python/bin/python" ]; then
    # The wheel of `tikv-client` on PyPI is for Python 3.11 on x86-64 Linux.
    python3 -m venv "$folder/python"
fi
"$folder/python/bin/pip" install --quiet --disable-pip-version-check -r "$sources/python/requirements.txt"
(
    cd "$sources/go"
    newest=(-modfile newest.mod -tags recent)
    go build -o "$folder/go-client" .
    go build -o "$folder/go-txn" ./txn
    go build -o "$folder/go-heir" ./heir
    go build "${newest[@]}" -o "$folder/go-pd" ./pd
    go build "${newest[@]}" -o "$folder/go-client-newest" .
    go build "${newest[@]}" -o "$folder/go-txn-newest" ./txn
    go build "${newest[@]}" -o "$folder/go-bulk" ./bulk
    go build "${newest[@]}" -o "$folder/go-flood" ./flood
    go -C router build -o "$folder/go-router" .
)
cargo build --quiet --locked --manifest-path "$sources/surreal/Cargo.toml" --target-dir "$folder/surreal"
ln -sf "$folder"/surreal/debug/surreal-{raw,txn} "$folder"
mvn --batch-mode --quiet --file "$sources/java/pom.xml" -DoutputDirectory="$folder/java" \
    org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies
javac -Xlint:all,-classfile,-path,-processing -Werror -cp "$folder/java/*" -d "$folder/java" "$sources"/java/*.java

# Usage: provide PROGRAM PACKAGE…. Puts a program into the folder: from the PATH, or from the first Debian package that exists.
provide() {
    local program=$1 package
    shift
    if command -v "$program" >/dev/null; then
        ln -sf "$(command -v "$program")" "$folder/$program"
    elif [ ! -x "$folder/$program" ]; then
        # The package is only unpacked, because installing it would start a server.
        (cd "$folder" && for package; do apt-get download "$package" && break; done && dpkg -x ./*.deb unpacked)
        mv "$folder/unpacked/usr/bin/$program" "$folder" && rm -r "$folder"/unpacked "$folder"/*.deb
    fi
}
provide promtool promtool prometheus
provide prometheus prometheus
provide etcd etcd-server
