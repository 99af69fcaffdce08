#!/usr/bin/env bash
# Usage: examples.sh lint|build FOLDER. Takes the programs out of the manual's clients.md, watch.md and tour.md, and lints those in Go and Python.
# `build` also compiles them into the folder: the Rust program as a user would, outside the checkout and from a git URL.
set -euo pipefail
mkdir -p "$2/go/watch"
verb=$1 folder=$(realpath "$2")
root=$(cd "$(dirname "$0")/.." && pwd)

# Prints the blocks of one language, of clients.md or of the named page.
blocks() {
    awk -v fence="\`\`\`$1" '/^```/ { inside = ($0 == fence); next } inside' "$root/docs/manual/${2:-clients}.md"
}

cd "$folder"
[ -x python/bin/python ] || python3 -m venv python
PATH=$folder/python/bin:$folder/plugins:$PATH
pip install --quiet --disable-pip-version-check mypy==2.5.0 ruff==0.16.9 grpcio-tools==1.86.1 grpcio-status==1.86.1 \
    types-grpcio-status==1.0.0.20260408 types-grpcio==1.85.0.20261028 \
    types-protobuf==7.37.0.20261227 "$(grep -o 'tikv-python==[0-9.]*' "$root/docs/manual/clients.md")"

blocks python >example.py
blocks python watch >cache.py
blocks python tour >move.py
cp "$root"/proto/{changes,admin,inspect,placement,vocabulary}.proto .
{ blocks text watch && blocks text tour; } | grep '^python ' | sh -e
ruff check --quiet --isolated example.py cache.py move.py
# The stubs that protoc writes do not pass the strict check, and Google's messages have none.
printf '%s\n' '[mypy]' '[mypy-changes_pb2,admin_pb2,inspect_pb2,placement_pb2,vocabulary_pb2]' 'disallow_any_generics = False' \
    '[mypy-google.rpc.*]' 'ignore_missing_imports = True' >mypy.ini
mypy --strict --no-error-summary --follow-imports silent --untyped-calls-exclude changes_pb2_grpc --untyped-calls-exclude admin_pb2_grpc \
    example.py cache.py move.py

blocks go >go/main.go
blocks go watch >go/watch/main.go
cp "$root"/tests/clients/go/go.{mod,sum} go
cp changes.proto go/watch
GOBIN=$folder/plugins go -C go install google.golang.org/protobuf/cmd/protoc-gen-go
GOBIN=$folder/plugins go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.3.0
blocks text watch | sed -n 's/^protoc /python -m grpc_tools.protoc /p' | (cd go/watch && sh -e)
for file in go/main.go go/watch/main.go; do
    gofmt "$file" | diff "$file" -
done
go -C go vet ./...
[ "$verb" = build ] || exit 0

go -C go build -o ../example-go .
go -C go build -o ../watch-go ./watch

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
