#!/usr/bin/env bash
# Installs the stock clients of tests/clients into a folder: a virtual environment for Python, two programs for Go, one for
# Java, and promtool.
set -euo pipefail
folder=$1
sources=$(cd "$(dirname "$0")/../tests/clients" && pwd)
for tool in python3 go chromium; do
    command -v "$tool" >/dev/null || { echo "error: $tool is not installed" >&2; exit 1; }
done
if ! command -v javac >/dev/null || ! command -v mvn >/dev/null; then
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        echo "error: a JDK (17 or later) and Maven are not installed" >&2
        exit 1
    fi
    apt-get update -q && apt-get install -q -y default-jdk-headless maven
fi
mkdir -p "$folder"
if [ ! -x "$folder/python/bin/python" ]; then
    # The wheel of `tikv-client` on PyPI is for Python 3.11 on x86-64 Linux.
    python3 -m venv "$folder/python"
fi
"$folder/python/bin/pip" install --quiet --disable-pip-version-check -r "$sources/python/requirements.txt"
(
    cd "$sources/go"
    go vet .
    go build -o "$folder/go-client" .
    go build -modfile newest.mod -o "$folder/go-client-newest" .
)
mvn --batch-mode --quiet --file "$sources/java/pom.xml" -DoutputDirectory="$folder/java" \
    org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies
javac -Xlint:all,-classfile,-path,-processing -Werror -cp "$folder/java/*" -d "$folder/java" "$sources/java/Main.java"
if command -v promtool >/dev/null; then
    ln -sf "$(command -v promtool)" "$folder/promtool"
elif [ ! -x "$folder/promtool" ]; then
    # The package is only unpacked, because installing it would start a server.
    (cd "$folder" && { apt-get download promtool || apt-get download prometheus; } && dpkg -x prom*.deb unpacked)
    mv "$folder/unpacked/usr/bin/promtool" "$folder" && rm -r "$folder"/unpacked "$folder"/prom*.deb
fi
