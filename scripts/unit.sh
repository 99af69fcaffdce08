#!/usr/bin/env bash
# `unit.sh CARGO_ARGUMENT…` runs the test programs that `cargo test` would run, except `runs` and `processes`, which have steps
# of their own. Cargo would run one program at a time, and the last test of each would leave the other cores idle.
set -euo pipefail

# Usage: run FOLDER NAME PROGRAM. The output comes in one piece, so that it does not mix with that of other programs.
run() {
    local output status=0
    output=$(cd "$1" && CARGO_MANIFEST_DIR=$1 "$3" --quiet 2>&1) || status=1
    [ "$status" -ne 0 ] || output=$(tail -n 1 <<<"$output")
    printf '%s: %s%s\n%s\n' "${1##*/}" "$2" "$([ "$status" -eq 0 ] || echo ' FAILED')" "$output"
    return "$status"
}
export -f run

programs=$(cargo test --quiet --no-run --message-format json-render-diagnostics "$@" |
    sed -nE 's|.*"manifest_path":"([^"]*)/Cargo.toml".*"name":"([^"]*)".*"profile":\{[^}]*"test":true.*"executable":"([^"]*)".*|\1\t\2\t\3|p' |
    grep -vE $'\t(runs|processes)\t')
sort <<<"$programs" | tr '\t' '\n' | xargs -d '\n' -n 3 -P 2 bash -c 'run "$@"' -
