#!/usr/bin/env bash
# `tool.sh PROGRAM ARGUMENT…` runs a program. If it is missing, the package of that name comes from conda-forge, into the target folder.
# `tool.sh s3|deploy COMMAND…` runs a command with the programs of `make s3` or `make deployments`, which come the same way.
set -euo pipefail
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools-$1")
PATH=$PATH:$folder/bin

fetch() { micromamba create -q -y -p "$folder" -c conda-forge "$@" >&2; }

case $1 in
s3)
    export RCLONE=rclone
    # An rclone before 1.65 serves no S3.
    [[ $(rclone serve s3 --help 2>/dev/null) == *--auth-key* ]] || RCLONE=$folder/bin/rclone
    type "$RCLONE" &>/dev/null || fetch rclone || { echo "error: cannot install rclone 1.65 or later" >&2; exit 1; }
    shift
    ;;
deploy)
    type kube-apiserver kube-controller-manager kubectl etcd docker-compose grpcurl &>/dev/null ||
        fetch kubernetes-server kubernetes-client etcd docker-compose grpcurl
    shift
    ;;
*) type "$1" &>/dev/null || fetch "$1" ;;
esac
exec "$@"
