#!/usr/bin/env bash
# Runs a command with compilers whose programs start on every distribution with glibc 2.28: RHEL 8, Debian 10, Ubuntu 20.04.
#
#   portable.sh COMMAND [ARGUMENT...]
#
# A program needs the glibc that it was linked against. These compilers come from conda-forge, with the headers and libraries of
# glibc 2.28. libstdc++ is linked statically. libgcc stays a shared library, because the profiler must recognise its code.
set -euo pipefail
source "$(dirname "$0")/tools.sh"

GLIBC_VERSION=2.28
# The prebuilt RocksDB was compiled by the same version.
GCC_VERSION=14

machine=$(uname -m)
tools="$CACHE/tools/gcc-$GCC_VERSION-glibc-$GLIBC_VERSION"
prefix="$tools/bin/$machine-conda-linux-gnu"

install_compilers() {
    conda_install "$tools" "gxx_impl_$CONDA_PLATFORM=$GCC_VERSION" "sysroot_$CONDA_PLATFORM=$GLIBC_VERSION" ||
        die "the compilers for glibc $GLIBC_VERSION need micromamba, mamba or conda; install one of them," \
            "or build for this distribution only: ./x package --native"
    # These settings would make programs look for libraries in this folder.
    rm -f "$tools"/lib/gcc/*/*/specs
    # The linker takes the first folder that has a library, so `-lstdc++` finds the static one.
    mkdir "$tools/static"
    ln -s "$("$prefix-g++" -print-file-name=libstdc++.a)" "$tools/static/libstdc++.a"
    printf '#!/bin/sh\nexec "%s" -L"%s" "$@"\n' "$prefix-gcc" "$tools/static" >"$tools/linker.new"
    chmod 755 "$tools/linker.new"
    mv "$tools/linker.new" "$tools/linker"
}

[ -x "$tools/linker" ] || install_compilers
exec env CC="$prefix-gcc" CXX="$prefix-g++" AR="$prefix-ar" \
    "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=$tools/linker" "$@"
