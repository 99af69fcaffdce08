#!/usr/bin/env bash
# `tool.sh PROGRAM ARGUMENT…` runs a program. If it is missing, the package of that name comes from conda-forge, into the target folder.
set -euo pipefail
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools-$1")
PATH=$PATH:$folder/bin

command -v "$1" >/dev/null || micromamba create -q -y -p "$folder" -c conda-forge "$1" >&2
exec "$@"
