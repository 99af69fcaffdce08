#!/usr/bin/env bash
# Installs the stock clients of tests/clients into a folder: a virtual environment for Python, a program for Go, and promtool.
set -euo pipefail
folder=$1
sources=$(cd "$(dirname "$0")/../tests/clients" && pwd)
for tool in python3 go chromium; do
    command -v "$tool" >/dev/null || { echo "error: $tool is not installed" >&2; exit 1; }
done
mkdir -p "$folder"
if [ ! -x "$folder/python/bin/python" ]; then
    # The wheel of `tikv-client` on PyPI is for Python 3.11 on x86-64 Linux.
    python3 -m venv "$folder/python"
fi
"$folder/python/bin/pip" install --quiet --disable-pip-version-check -r "$sources/python/requirements.txt"
(cd "$sources/go" && go build -o "$folder/go-client" . )
if command -v promtool >/dev/null; then
    ln -sf "$(command -v promtool)" "$folder/promtool"
elif [ ! -x "$folder/promtool" ]; then
    # The package is only unpacked, because installing it would start a server.
    (cd "$folder" && { apt-get download promtool || apt-get download prometheus; } && dpkg -x prom*.deb unpacked)
    mv "$folder/unpacked/usr/bin/promtool" "$folder" && rm -r "$folder"/unpacked "$folder"/prom*.deb
fi
