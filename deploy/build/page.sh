#!/usr/bin/env bash
# Builds and tests the web page. Cargo embeds the result, control-plane/page/dist, in the program.
#
#   page.sh [build]             build it, unless its sources are unchanged
#   page.sh check               types, format, unit tests, and the size of the scripts
#   page.sh test|bench [ARG...] the tests or the benchmark in a browser; Playwright gets the arguments
set -euo pipefail

# All scripts together, each compressed with gzip.
SCRIPT_BUDGET_BYTES=100000
NODE_OLDEST=20.19
NODE_INSTALLED=22

source "$(dirname "$0")/tools.sh"
page=$CHECKOUT/control-plane/page
tools=$CACHE/tools/nodejs-$NODE_INSTALLED

has_node() {
    command -v npm >/dev/null && command -v node >/dev/null &&
        printf '%s\n' "v$NODE_OLDEST" "$(node --version)" | sort --version-sort --check=quiet
}

need_node() {
    ! has_node || return 0
    PATH=$tools/bin:$PATH
    ! has_node || return 0
    conda_install "$tools" "nodejs=$NODE_INSTALLED" ||
        die "the web page needs Node.js $NODE_OLDEST or later, with npm. Install it (Debian 13: apt install nodejs npm), or" \
            "install micromamba, with which this script gets it."
    hash -r
}

# Enters a folder, and installs its packages unless they are those of the lock file.
enter() {
    need_node
    cd "$1"
    ! cmp --silent package-lock.json node_modules/.installed || return 0
    npm ci --ignore-scripts --no-audit --no-fund --loglevel error >/dev/null
    cp package-lock.json node_modules/.installed
}

# Prints one digest of the page's files.
digest() {
    (cd "$page" && find . -path ./node_modules -prune -o -type f -print0 | LC_ALL=C sort -z |
        xargs -0 sha256sum | sha256sum)
}

build() {
    local stamp=$page/node_modules/.built fresh=$page/node_modules/.dist
    # The digest includes the result, so a changed or missing one is built again.
    [ "$(digest)" != "$(cat "$stamp" 2>/dev/null)" ] || return 0
    enter "$page"
    echo "building the web page" >&2
    npm run --silent build -- --outDir "$fresh" --emptyOutDir --logLevel warn
    # New files make Cargo compile the server again, so equal ones stay.
    if ! diff --recursive --brief "$fresh" dist >/dev/null 2>&1; then
        rm -rf dist
        mv "$fresh" dist
    fi
    digest >"$stamp"
}

check() {
    local bytes
    build
    bytes=$(find "$page/dist" -name '*.js' -exec gzip --best --no-name --stdout {} + | wc -c)
    echo "    scripts: $bytes of $SCRIPT_BUDGET_BYTES bytes"
    [ "$bytes" -le "$SCRIPT_BUDGET_BYTES" ] || die "the page's scripts have $bytes compressed bytes; at most $SCRIPT_BUDGET_BYTES are allowed"
    enter "$page"
    npm run --silent check
    npm run --silent test
}

command=${1:-build}
[ $# -eq 0 ] || shift
case "$command" in
    build | check) "$command" ;;
    test | bench)
        enter "$CHECKOUT/tests/page"
        npm run --silent check
        npm run --silent "$command" -- "$@"
        ;;
    *) die "unknown command '$command': usage: page.sh [build | check | test | bench]" ;;
esac
