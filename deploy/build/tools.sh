# Shared by `./x` and the build scripts, which source this file.

CHECKOUT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
CACHE=$(cd "$CHECKOUT" && realpath --canonicalize-missing "${TRIREME_CACHE_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/trireme}")
CONDA_PLATFORM=linux-$(uname -m | sed s/x86_64/64/)

say() { printf '\033[1m==>\033[0m %s\n' "$*" >&2; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }

# conda_install PREFIX PACKAGE...: installs from conda-forge. Fails if the host has no micromamba, mamba or conda.
conda_install() {
    local prefix=$1 conda
    shift
    conda=$(command -v micromamba || command -v mamba || command -v conda) || return 1
    say "installing ${1%%=*} from conda-forge"
    rm -rf "$prefix"
    "$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@" >/dev/null
}
