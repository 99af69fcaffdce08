#!/usr/bin/env bash
# `check.sh BASE [CRATE…]` lints and tests these crates, or else those with files that differ from the commit BASE.
set -euo pipefail
cd "$(dirname "$0")/.."
base=$1
crates=("${@:2}")

if [ ${#crates[@]} -eq 0 ]; then
    files=$(git diff --name-only --no-renames --merge-base "$base" && git ls-files --others --exclude-standard)
    mapfile -t crates < <(sed -nE 's,^components/([^/]+)/.*,\1,p; s,^(proto|server|bench)/.*,\1,p' <<<"$files" | sort -u)
    # The tests of the whole workspace take too long, but it has to compile.
    if grep -qE '^(Cargo\.|tests/.*\.rs$)' <<<"$files"; then
        make --no-print-directory setup lint
    fi
fi
echo "crates to check: ${crates[*]:-none}"

# One at a time: each other set of crates would choose other features, and compile the dependencies again.
for crate in "${crates[@]}"; do
    case $crate in engine_rocks | server) make --no-print-directory setup ;; esac
    cargo clippy --quiet -p "$crate" --all-features --all-targets -- -D warnings
    cargo test --quiet -p "$crate" --all-features --tests
done
