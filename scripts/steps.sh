#!/usr/bin/env bash
# Makes these targets of the Makefile one after the other, up to the first that fails. Then prints the time of each.
#
# One argument may be 'TARGET… &'. These targets run beside the later ones at the lowest priority, so they use only the CPU time
# that those leave. They must not depend on the clock.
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

times=() beside=
report() {
    [ -z "$beside" ] || { kill -- "-$beside" 2>/dev/null || true; rm "$beside_log"; }
    printf '\n'
    printf '%s\n' "${times[@]}"
    printf '%-15s %5d s\n' total "$SECONDS"
}
trap report EXIT

for step in "$@"; do
    if [[ $step == *' &' ]]; then
        read -ra targets <<<"${step% &}"
        beside_log=$(mktemp)
        # A process group of their own lets one signal end them all.
        set -m
        nice -n 19 make --no-print-directory "${targets[@]}" </dev/null >"$beside_log" 2>&1 &
        beside=$!
        set +m
        continue
    fi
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
    times+=("$(printf '%-15s %5d s' "$step" $((SECONDS - began)))")
    if [ "$status" -ne 0 ]; then
        times[-1]+="  FAILED"
        exit "$status"
    fi
    # After an edit during the run, nobody knows which source the step has tested.
    if [ -n "$note" ] && [ "$(source_hash)" = "$hash" ]; then
        echo "${times[-1]}" >"$note"
    fi
done

if [ -n "$beside" ]; then
    began=$SECONDS
    status=0
    wait "$beside" || status=$?
    cat "$beside_log"
    times+=("$(printf '%-15s %5d s' wait $((SECONDS - began)))  for ${targets[*]}, which ran beside the others")
    [ "$status" -eq 0 ] || times[-1]+="  FAILED"
    exit "$status"
fi
