#!/usr/bin/env bash
# `setup.sh [TARGET…]` provides the programs that a build and these targets of the Makefile need. It installs Debian's packages
# if it may. Else, and for needs that no package meets, it names all that is missing, and fails.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

packages=() others=()

has() { command -v "$1" >/dev/null; }

# Usage: need PROGRAM[:PACKAGE]…
need() {
    local it
    for it; do
        has "${it%:*}" || packages+=("${it#*:}")
    done
}

# Notes programs that tool.sh installs from conda-forge.
need_conda() {
    local it
    for it; do
        has "$it" || has micromamba || others+=("$it, or micromamba to install it")
    done
}

need_root() { [ "$(id -u)" -eq 0 ] || others+=("the rights of root, for \`make $1\`"); }

needs_of() {
    case $1 in
    quick-processes) need tar cc:gcc ;;
    processes)
        needs_of quick-processes
        need openssl
        if [ "$(uname)" = Linux ]; then
            need ip:iproute2 tc:iproute2 nsenter:util-linux unshare:util-linux script:bsdutils
            ! has unshare || unshare -rnm true 2>/dev/null || others+=("user namespaces: \`unshare -rnm true\` fails")
        fi
        ;;
    examples)
        need go:golang-go
        python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
        ;;
    clients)
        needs_of examples
        need chromium javac:default-jdk-headless mvn:maven
        has apt-get || need promtool:prometheus prometheus etcd:etcd-server
        ;;
    bench-counts)
        need valgrind cc:gcc perf:linux-perf
        perf stat -e raw_syscalls:sys_enter true 2>/dev/null || ! has perf || others+=("the right to count system calls with perf, as root has")
        ;;
    console) need npm chromium ;;
    s3) need_conda rclone ;;
    deployments) need_conda kube-apiserver kube-controller-manager kubectl etcd docker-compose grpcurl ;;
    ext4) need_root "$1" && need mkfs.ext4:e2fsprogs ;;
    power-loss) need_root "$1" && need mkfs.ext4:e2fsprogs mkfs.xfs:xfsprogs ;;
    upgrade) [ "$(git rev-parse --is-shallow-repository 2>&1)" = false ] || others+=("a clone with the whole history") ;;
    juicefs) has juicefs || others+=("juicefs 1.4.1") ;;
    tikv) { has tikv-server && has pd-server; } || others+=("tikv-server and pd-server") ;;
    guided)
        profdata=$("$(dirname "$0")/profdata.sh")
        if apt-cache show "llvm-${profdata##*-}" >/dev/null 2>&1; then
            need "$profdata:llvm-${profdata##*-}"
        else
            has "$profdata" || others+=("llvm-profdata, from \`rustup component add llvm-tools\`")
        fi
        ;;
    deny) need_conda cargo-deny ;;
    lint-scripts) needs_of examples && need_conda shellcheck actionlint ;;
    esac
}

has cargo || others+=("a Rust toolchain, from https://rustup.rs; rust-toolchain.toml names the version")
# RocksDB needs the compiler, and its bindings the library.
need git make clang++:clang
[ -n "$(find /usr/lib* -name 'libclang*.so*' -print -quit 2>/dev/null)" ] || packages+=(libclang-dev)
for target; do
    needs_of "$target"
done

as_root=()
[ "$(id -u)" -eq 0 ] || as_root=(sudo)
if [ ${#packages[@]} -gt 0 ]; then
    if [ ${#others[@]} -eq 0 ] && has apt-get && has "${as_root[0]:-true}"; then
        echo "installing ${packages[*]}"
        "${as_root[@]}" apt-get update -qq
        "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
    else
        others+=("the packages ${packages[*]} (Debian's names)")
    fi
fi
if [ ${#others[@]} -gt 0 ]; then
    printf 'error: missing: %s\n' "${others[@]}" >&2
    exit 1
fi
