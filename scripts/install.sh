#!/usr/bin/env bash
# Usage: install.sh BINARY FOLDER PREFIX. Writes the program and its files into FOLDER, for use below PREFIX.
set -euo pipefail
sheaf=$1 folder=$2 prefix=$3
[ -x "$sheaf" ] || { echo "error: there is no $sheaf: run \`make build\` first" >&2; exit 1; }

put() { install -D -m 644 /dev/stdin "$folder/$1"; }

# Writes the manual page of a command, and of each command below it.
pages() {
    "$sheaf" generate man "$@" | put "share/man/man1/$(echo sheaf "$@" | tr ' ' -).1"
    for name in $("$sheaf" "$@" --help | sed -n '/^Commands:/,/^$/s/^  \([a-z-]\+\) .*/\1/p'); do
        [ "$name" = help ] || pages "$@" "$name"
    done
}

install -D --strip "$sheaf" "$folder/bin/sheaf"
pages
"$sheaf" generate completion bash | put share/bash-completion/completions/sheaf
"$sheaf" generate completion zsh | put share/zsh/site-functions/_sheaf
"$sheaf" generate completion fish | put share/fish/vendor_completions.d/sheaf.fish
# These two shells search no folder for completions: their users source the files.
"$sheaf" generate completion elvish | put share/sheaf/sheaf.elv
"$sheaf" generate completion powershell | put share/sheaf/sheaf.ps1
"$sheaf" generate systemd | sed "s,/usr/local,$prefix," | put lib/systemd/system/sheaf.service
"$sheaf" generate alerts | put share/sheaf/alerts.yml
"$sheaf" generate dashboard | put share/sheaf/dashboard.json
put share/doc/sheaf/LICENSE <"$(dirname "$0")/../LICENSE"
