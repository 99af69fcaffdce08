#!/usr/bin/env bash
# Makes these targets of the Makefile one after the other, up to the first that fails. Then prints the time of each.
#
# With PASSED=FOLDER it notes there each step that passes, and does not repeat it for the same source, compiler and flags.
set -euo pipefail

# No target fails for a missing program after the others have taken their time.
"$(dirname "$0")/setup.sh" "$@"

# Prints a hash of the working tree, with the files that are not committed yet. The benchmarks are left out, because the soak
# writes its table there.
source_hash() (
    GIT_INDEX_FILE=$(realpath "$PASSED")/index
    export GIT_INDEX_FILE
    git add --all -- . ':!docs/reference/results' ':!docs/reference/benchmarks.md' &&
        { git write-tree && rustc --version && echo "${PROFILE:-} ${MAKEFLAGS:-}"; } | git hash-object --stdin
)

if [ -n "${PASSED:-}" ]; then
    mkdir -p "$PASSED"
    hash=$(source_hash)
fi

times=()
report() {
    printf '\n'
    printf '%s\n' "${times[@]}"
    printf '%-10s %5d s\n' total "$SECONDS"
}
trap report EXIT

for step in "$@"; do
    note=
    # Later steps need the products of these three, which another source may have replaced.
    if [ -n "${PASSED:-}" ] && [[ ! $step =~ ^(setup|compile|build)$ ]]; then
        note=$PASSED/$hash-$step
    fi
    if [ -s "$note" ]; then
        times+=("$(cat "$note")  passed in an earlier run")
        continue
    fi
    began=$SECONDS
    status=0
    make --no-print-directory "$step" || status=$?
    times+=("$(printf '%-10s %5d s' "$step" $((SECONDS - began)))")
    if [ "$status" -ne 0 ]; then
        times[-1]+="  FAILED"
        exit "$status"
    fi
    # After an edit during the run, nobody knows which source the step has tested.
    if [ -n "$note" ] && [ "$(source_hash)" = "$hash" ]; then
        echo "${times[-1]}" >"$note"
    fi
done
