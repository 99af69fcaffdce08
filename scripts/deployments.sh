#!/usr/bin/env bash
# Prints a PATH with the programs of `make deployments`. Those that are missing come from conda-forge, into a folder.
set -euo pipefail
folder=$1
PATH=$PATH:$folder/bin

for program in kube-apiserver kube-controller-manager kubectl etcd docker-compose grpcurl; do
    command -v "$program" >/dev/null && continue
    micromamba create -q -y -p "$folder" -c conda-forge kubernetes-server kubernetes-client etcd docker-compose grpcurl >&2
done
echo "$PATH"
