#!/usr/bin/env bash
# Fails unless a program contains the web page that was built last.
#
#   check-page.sh PROGRAM
set -euo pipefail

program=$1
index=$(dirname "$0")/../../control-plane/page/dist/index.html
# The name of the first script has a hash of all scripts, and the program's table of files has that name.
script=$(grep --no-messages --only-matching --max-count 1 'assets/[^"]*\.js' "$index" | head -1) || true
if [ -z "$script" ] || ! grep --quiet --fixed-strings --text "$script" "$program"; then
    echo "error: $program does not contain the web page; run deploy/build/page.sh, and build the program again" >&2
    exit 1
fi
