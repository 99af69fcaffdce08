#!/usr/bin/env bash
# Prints the path of an rclone that serves S3: the one on the PATH, or one from conda-forge, which it installs into a folder.
set -euo pipefail
folder=$1

if [[ $(rclone serve s3 --help 2>/dev/null) == *--auth-key* ]]; then
    command -v rclone
    exit
fi
if [ ! -x "$folder/bin/rclone" ]; then
    if ! command -v micromamba >/dev/null; then
        echo "error: neither rclone 1.65 or later nor micromamba is installed" >&2
        exit 1
    fi
    micromamba create -q -y -p "$folder" -c conda-forge rclone >&2
fi
echo "$folder/bin/rclone"
