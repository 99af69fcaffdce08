#!/usr/bin/env bash
# Makes these targets of the Makefile one after the other, up to the first that fails. Then prints the time of each.
set -euo pipefail

# No target fails for a missing program after the others have taken their time.
"$(dirname "$0")/setup.sh" "$@"

times=()
report() {
    printf '\n'
    printf '%s\n' "${times[@]}"
    printf '%-10s %5d s\n' total "$SECONDS"
}
trap report EXIT

for step in "$@"; do
    began=$SECONDS
    status=0
    make --no-print-directory "$step" || status=$?
    times+=("$(printf '%-10s %5d s' "$step" $((SECONDS - began)))")
    if [ "$status" -ne 0 ]; then
        times[-1]+="  FAILED"
        exit "$status"
    fi
done
