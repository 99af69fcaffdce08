#!/usr/bin/env bash
# Installs clang and libclang, which RocksDB and its bindings need besides a Rust toolchain and a C++ compiler, and the
# programs that the tests call. Does nothing if they are installed. Without apt, or without the permission to use it, prints
# the packages to install.
set -euo pipefail

missing=()
command -v git >/dev/null || missing+=(git)
command -v openssl >/dev/null || missing+=(openssl)
command -v make >/dev/null || missing+=(make)
command -v clang++ >/dev/null || missing+=(clang)
if [ "$(uname)" = Linux ]; then
    PATH="$PATH:/usr/sbin:/sbin" command -v ip >/dev/null || missing+=(iproute2)
    command -v nsenter >/dev/null || missing+=(util-linux)
fi
if [ -z "$(find /usr/lib* -name 'libclang*.so*' -print -quit 2>/dev/null)" ]; then
    missing+=(libclang-dev)
fi

if ! command -v cargo >/dev/null; then
    echo "error: no Rust toolchain" >&2
    echo "hint: install one from https://rustup.rs; rust-toolchain.toml names the version" >&2
    exit 1
fi
if [ ${#missing[@]} -eq 0 ]; then
    exit 0
fi

as_root=()
[ "$(id -u)" -eq 0 ] || as_root=(sudo)
if command -v apt-get >/dev/null && { [ "$(id -u)" -eq 0 ] || command -v sudo >/dev/null; }; then
    echo "installing ${missing[*]}"
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
else
    echo "error: missing: ${missing[*]} (Debian's names)" >&2
    echo "hint: install them with your system's packages, then run this again" >&2
    exit 1
fi
