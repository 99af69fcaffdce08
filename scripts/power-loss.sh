#!/usr/bin/env bash
# Usage: power-loss.sh BINARY LOSSES. Runs a store under load on real ext4 and XFS, and shuts the file system down without a
# flush, as a loss of power does. After each loss the store must start, and have the last write that it acknowledged.
#
# Needs root, a loop device and xfsprogs. The mounts are in a namespace of their own, and end with the script.
set -euo pipefail
[ -n "${IS_UNSHARED:-}" ] || IS_UNSHARED=1 exec unshare --mount "$0" "$@"
sheaf=$1 losses=$2 address=127.0.0.77:20160
work=$(mktemp -d)
mkdir "$work/disk"

stop() {
    jobs -p | xargs -r kill -KILL 2>/dev/null || true
    wait 2>/dev/null
    umount --quiet "$work/disk" || true
}
trap 'stop 2>/dev/null; rm -rf "$work"' EXIT

# Mounts the disk, starts the store, and waits for these words in its log.
start() {
    mount -o loop "$work/image" "$work/disk"
    : >"$work/log"
    "$sheaf" start --single --addr $address --data-dir "$work/disk/store" >"$work/log" 2>&1 &
    deadline=$((SECONDS + 60))
    until grep -q "$1" "$work/log"; do
        if ! kill -0 $! 2>/dev/null || ((SECONDS >= deadline)); then cat "$work/log" >&2; exit 1; fi
        sleep 0.05
    done
}

for kind in ext4 xfs; do
    truncate --size 8G "$work/image"
    "mkfs.$kind" -q "$work/image"
    start "waiting for"
    "$sheaf" init --addr $address >/dev/null
    for loss in $(seq "$losses"); do
        "$sheaf" bench put --addr $address --concurrency 8 --value-size 4KiB --keys 1000 --warmup 0s &>/dev/null &
        sleep "0.$((RANDOM % 30 + 20))"
        "$sheaf" key put last "$loss" --addr $address --yes &>"$work/put" || { cat "$work/put" >&2; exit 1; }
        xfs_io -x -c shutdown "$work/disk"
        stop 2>/dev/null
        start "is serving"
        found=$("$sheaf" key get last --addr $address)
        [ "$found" = "$loss" ] || { echo "error: $kind has '$found' after loss $loss" >&2; exit 1; }
    done
    stop 2>/dev/null
    rm "$work/image"
    echo "$kind: the store started after each of $losses losses, and had its last acknowledged write"
done
