#!/usr/bin/env bash
# Compiles RocksDB in a fraction of the time that its crate needs, and lets Cargo link the result (decision 0028).
#
# The crate compiles 340 files one by one, and so reads the same headers 340 times. This script joins them into a few, and
# does not optimise the parts that a store never runs, or runs only when it starts.
#
# `rocksdb.sh COMMAND…` is for the profile `quick`: it optimises no part, which halves the time. Only that command links the result.
set -euo pipefail
cd "$(dirname "$0")/.."

# On other systems the crate knows the right flags.
[ "$(uname -s)" = Linux ] || exec "${@:-true}"

versions=$(grep -A1 -E '^name = "(librocksdb|lz4|zstd)-sys"' Cargo.lock)
flags=(-std=c++20 -w -fPIC -ffunction-sections -fdata-sections -include cstdint -DNDEBUG -DLZ4 -DZSTD -DOS_LINUX
    -DHAVE_{ALIGNED_NEW,UINT128_EXTENSION} -DROCKSDB_{PLATFORM,LIB_IO}_POSIX -DNPERF_CONTEXT
    -DROCKSDB_{SCHED_GETCPU,AUXV_GETAUXVAL,FALLOCATE,RANGESYNC}_PRESENT)
# The block cache then charges the bytes that the allocator hands out. They can be a quarter more than those that it asks for.
flags+=(-DROCKSDB_MALLOC_USABLE_SIZE)
# Checksums in hardware: processors have had these instructions since 2011.
[ "$(uname -m)" != x86_64 ] || flags+=(-msse4.2 -mpclmul)
# RocksDB asks the processor before it uses these.
[ "$(uname -m)" != aarch64 ] || flags+=(-march=armv8-a+crc+crypto)
cold='^(utilities|options|test_util|tools|trace_replay|logging|db/wide|table/(adaptive|cuckoo|plain))/'
cold+='|clock_cache|secondary|readonly|follower|compacted_db|db_impl_(open|debug|experimental)|experimental|repair|dumper'
cold+='|service_job|picker_(fifo|universal)|import_column|forward_iterator|wal_manager|transaction_log|event_helpers'
cold+='|mock_env|encryption|chroot|fs_(remap|on_demand)|tracer|ribbon|hash_(link|skip)list|vectorrep|wbwi|stats_history'
cold+='|internal_stats|version_edit_handler|external_table|sst_file_reader|thread_status_(impl|updater_)'

out=$(realpath -m "${CARGO_TARGET_DIR:-target}")/rocksdb-$(cksum <<<"$versions ${flags[*]} $cold" | cut -d' ' -f1)

# Prints the folder of a crate's sources.
crate() {
    grep -o "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"]*" <<<"$metadata" | cut -d'"' -f4 | sed 's,/Cargo.toml$,,'
}

# Joins the sources on standard input into one file for each core, and lists each file with its level of optimisation.
join() {
    sed 's/.*/#include "&"/' >"$1"
    split --number="l/$(nproc)" --additional-suffix=.cc "$1" "$1-"
    printf -- "$2 %s\n" "$1"-*.cc
}

# Compiles the library, and its busy parts with this level of optimisation. The second argument names its use.
compile() (
    metadata=$(cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)")
    sys=$(crate librocksdb-sys)
    # GNU's linker takes minutes for what this one, which comes with Rust, does in a second.
    linker=$(command -v "$(rustc --print target-libdir)/../bin/gcc-ld/ld.lld" || echo ld)
    flags+=(-I"$sys"/rocksdb{,/include,/third-party/gtest-1.8.1/fused-src} -I"$sys")
    flags+=(-I"$(crate lz4-sys)/liblz4/lib" -I"$(crate zstd-sys)/zstd/lib")
    sources=$(sed 's,util/build_version,build_version,' "$sys/rocksdb_lib_sources.txt")

    rm -rf "$out" && mkdir -p "$out/parts" && cd "$out/parts"
    { grep -vE "$cold" <<<"$sources" | join hot "$1"; grep -E "$cold" <<<"$sources" | join cold -O0; } >list
    while :; do
        echo "compiling RocksDB $2: $(find . -name '*-??.o' | wc -l) of $(wc -l <list) parts after $SECONDS s"
        sleep 20 >/dev/null 2>&1
    done &
    trap 'kill $!' EXIT
    xargs -P "$(nproc)" -L 1 "${CXX:-clang++}" "${flags[@]}" -c <list

    # The linker keeps the first copy of each template, which must be an optimised one.
    "$linker" -r -o rocksdb.o hot-*.o cold-*.o
    ar rcs ../librocksdb.a rocksdb.o
    cd .. && rm -r parts
    printf '[env]\nROCKSDB_LIB_DIR = "%s"\nROCKSDB_STATIC = "1"\n' "$out" >cargo.toml
    echo "RocksDB is compiled after $SECONDS s"
)

if [ $# -gt 0 ]; then
    # An optimised library serves as well, but a change of the library would compile `server` again.
    [ -f "$out/cargo.toml" ] && [ ! -d "$out-quick" ] || out+=-quick
    [ -f "$out/cargo.toml" ] || compile -O0 "for the demo and \`make test\`"
    ROCKSDB_LIB_DIR=$out ROCKSDB_STATIC=1 exec "$@"
fi

[ -f "$out/cargo.toml" ] || compile -O2 "for all later builds and tests"
# After `cargo clean` the link leads nowhere, and Cargo compiles the crate's own RocksDB.
ln -sf "$out/cargo.toml" .cargo/rocksdb.toml
