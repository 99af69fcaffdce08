#!/usr/bin/env bash
# Prints the llvm-profdata that reads the counts of this Rust compiler: rustup's if it is installed, else the name of Debian's.
set -euo pipefail
command -v "$(rustc --print target-libdir)/../bin/llvm-profdata" || rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/llvm-profdata-\1/p'
