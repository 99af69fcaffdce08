#!/usr/bin/env bash
# `chosen.sh check PROGRAM CARGO_ARGUMENT…` fails unless a test program has all tests that tests/quick.txt names for it. The
# program itself would silently run fewer. With `run` in place of `check`, the script then runs those tests.
set -euo pipefail
cd "$(dirname "$0")/.."
verb=$1 program=$2
test=(cargo test --quiet --test "${@:2}" --)

chosen=$(sed -n "s/^$program  *//p" tests/quick.txt)
all=$("${test[@]}" --list | sed -n 's/: test$//p')
if missing=$(grep -vxFf <(echo "$all") <<<"$chosen"); then
    printf 'error: tests/quick.txt names tests that %s does not have:\n%s\n' "$program" "$missing" >&2
    exit 1
fi
mapfile -t names <<<"$chosen"
[ "$verb" = check ] || exec "${test[@]}" --exact "${names[@]}"
