#!/usr/bin/env bash
# Usage: examples.sh lint|build FOLDER. Takes the programs out of docs/manual/clients.md, and lints those in Go and Python.
# `build` also compiles them into the folder: the Rust program as a user would, outside the checkout and from a git URL.
set -euo pipefail
mkdir -p "$2/go"
verb=$1 folder=$(realpath "$2")
root=$(cd "$(dirname "$0")/.." && pwd)

# Prints the page's blocks of one language.
blocks() {
    awk -v fence="\`\`\`$1" '/^```/ { inside = ($0 == fence); next } inside' "$root/docs/manual/clients.md"
}

cd "$folder"
blocks go >go/main.go
cp "$root"/tests/clients/go/go.{mod,sum} go
gofmt go/main.go | diff go/main.go -
go -C go vet .

blocks python >example.py
[ -x python/bin/python ] || python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check mypy==2.5.0 ruff==0.16.9 \
    "$(grep -o 'tikv-python==[0-9.]*' "$root/docs/manual/clients.md")"
python/bin/ruff check --quiet --isolated example.py
python/bin/mypy --strict --no-error-summary example.py
[ "$verb" = build ] || exit 0

go -C go build -o ../example-go .

# A repository of its own holds the working tree, so that changes count before they are committed.
snapshot() {
    git --git-dir "$folder/sheaf.git" --work-tree "$root" -c user.name=test -c user.email=test@example.com "$@"
}
git init --quiet --bare sheaf.git
snapshot add --all
snapshot diff --cached --quiet || snapshot commit --quiet --no-gpg-sign --message snapshot

project=$(mktemp -d)
trap 'rm -r "$project"' EXIT
cd "$project"
cp "$root/rust-toolchain.toml" .
mkdir src
blocks rust >src/main.rs
{
    printf '[package]\nname = "example"\nedition = "2024"\n'
    blocks toml | sed "s|URL|file://$folder/sheaf.git|"
} >Cargo.toml
CXX=false PROTOC=false CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet --target-dir "$folder/rust"
if grep -E '^name = "(.*rocksdb|bindgen|protoc|protobuf-src)' Cargo.lock; then
    echo "error: the client depends on these crates, which need more than a C compiler" >&2
    exit 1
fi
cp "$folder/rust/debug/example" "$folder/example-rust"
