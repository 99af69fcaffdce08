#!/usr/bin/env bash
# Usage: release.sh PROGRAM FOLDER. Packs the program into the folder. The archive's content belongs below /usr/local.
set -euo pipefail
sheaf=$1 dist=$2
name=$("$sheaf" --version | tr ' ' -)-linux-$(uname -m)

rm -rf "${dist:?}/$name"
"$(dirname "$0")/install.sh" "$sheaf" "$dist/$name" /usr/local
cd "$dist"
tar --create --gzip --sort=name --owner=0 --group=0 --remove-files --file "$name.tar.gz" "$name"
sha256sum "$name.tar.gz" >"$name.tar.gz.sha256"
echo "$dist/$name.tar.gz"
