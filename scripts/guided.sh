#!/usr/bin/env bash
# Usage: guided.sh FOLDER. Builds FOLDER/sheaf with profile-guided optimisation: it compiles the profile `production` with counters,
# runs the load generator against that program, and compiles again with the counts.
set -euo pipefail
out=$(realpath -m "$1")
cd "$(dirname "$0")/.."

host=$(rustc --print host-tuple)
sheaf=$out/$host/production/sheaf
scripts/setup.sh guided
profdata=$(scripts/profdata.sh)

# With a named target, build scripts and macros do not get the flags.
compile() {
    RUSTFLAGS="${RUSTFLAGS:-} $*" cargo build --profile production -p server --target "$host" --target-dir "$out"
}

# Stores end without exit handlers, so their counters live in mapped files (%c). Those cannot hold value profiles.
compile -Cprofile-generate -Cllvm-args=-runtime-counter-relocation -Cllvm-args=-disable-vp
rm -rf "$out/counts"
# The compiler optimises code that no load reaches for size.
loads=(
    "put --concurrency 512"
    "put --concurrency 512 --regions 1000"
    "put --concurrency 1"
    "get --concurrency 512 --regions 1000"
    "mixed --value-size 4096 --regions 32 --tls"
    "run --workload e --regions 32"
    "run --workload bank-locking --txn --regions 32"
    "put --txn --regions 32"
)
for load in "${loads[@]}"; do
    echo "training: sheaf bench $load"
    read -ra words <<<"$load"
    LLVM_PROFILE_FILE="$out/counts/%p%c.profraw" "$sheaf" bench "${words[@]}" --spawn 3 --keys 20k --warmup 0s --duration 8s --quiet >/dev/null
done
"$profdata" merge --output "$out/sheaf.profdata" "$out/counts"
rm -r "$out/counts"

compile -Cprofile-use="$out/sheaf.profdata" -Cllvm-args=-disable-vp
install "$sheaf" "$out/sheaf"
