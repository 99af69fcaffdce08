#!/usr/bin/env bash
# Checks the types of the console's scripts, and lints them. It installs both tools into a folder.
set -euo pipefail
mkdir -p "$1"
folder=$(realpath "$1")
npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$folder" typescript@5.9.3 eslint@9.39.1 @eslint/js@9.39.1
cd "$(dirname "$0")/../server/src/console/page"
"$folder/node_modules/.bin/tsc"
NODE_PATH=$folder/node_modules "$folder/node_modules/.bin/eslint" --max-warnings 0 .
