#!/usr/bin/env bash
# `released.sh COMMIT FOLDER` builds the binary of an earlier commit as FOLDER/sheaf-COMMIT, unless it is there.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=$1
folder=$(realpath -m "$2")
[ ! -x "$folder/sheaf-$commit" ] || exit 0

git cat-file -e "$commit^{commit}" || { echo "this clone lacks $commit: run \`git fetch --unshallow\`" >&2; exit 1; }
rm -rf "${folder:?}/$commit" && mkdir -p "$folder/$commit"
git archive "$commit" | tar -x -C "$folder/$commit"

# Cargo takes the crates of two checkouts for the same, so this one has a target folder of its own.
export CARGO_TARGET_DIR=$folder/target BUILD_COMMIT=$commit
# The old binary must have its own version of RocksDB, and may share the compiled library only if that is the same.
rocksdb() { grep -A1 '^name = "librocksdb-sys"' "$1/Cargo.lock"; }
if [ -e .cargo/rocksdb.toml ] && [ "$(rocksdb .)" = "$(rocksdb "$folder/$commit")" ]; then
    cp -P .cargo/rocksdb.toml "$folder/$commit/.cargo/"
else
    "$folder/$commit/scripts/rocksdb.sh"
fi
# The dev profile compiles in half the time, and its assertions check what the new version sends.
(cd "$folder/$commit" && CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo build --locked -p server)
mv "$CARGO_TARGET_DIR/debug/sheaf" "$folder/sheaf-$commit"
rm -rf "${folder:?}/$commit" "$CARGO_TARGET_DIR"
