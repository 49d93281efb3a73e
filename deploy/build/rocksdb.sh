#!/usr/bin/env bash
# Installs RocksDB once per host, and prints the directory in which the linker finds it. `store/engine/build.rs` and `./x` run this.
#
# The library is conda-forge's build. Where that cannot be had, it is compiled from source. Both are linked statically, so a
# binary needs no file from the cache.
set -euo pipefail
source "$(dirname "$0")/tools.sh"

# The version in `librocksdb-sys`, from whose headers the bindings are generated.
VERSION=11.8.1
# That build needs the C++ library of GCC 14, which is newer than many distributions'.
PACKAGES=("rocksdb=$VERSION=*_1_default" "libstdcxx-devel_$CONDA_PLATFORM=14" zstd-static=1.5 zlib=1.3 bzip2=1.0)

grep --quiet "^version = \".*+$VERSION\"" "$CHECKOUT/Cargo.lock" ||
    die "Cargo.lock has another RocksDB than $VERSION: update VERSION and PACKAGES in $0"

# A source build depends on the compiler, which `portable.sh` changes.
directory=$CACHE/rocksdb-$VERSION-$(sha256sum <<<"${PACKAGES[*]} ${CXX:-}" | cut -c1-12)
mkdir -p "$CACHE"
exec 9>"$CACHE/rocksdb.lock"
flock 9
if [ ! -f "$directory/librocksdb.a" ]; then
    rm -rf "$directory" "$CACHE"/rocksdb-install.*
    work=$(mktemp -d "$CACHE/rocksdb-install.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    mkdir "$work/lib"
    # The prebuilt library refers to Snappy, of which conda-forge has no static build.
    snappy=$(cc -print-file-name=libsnappy.a)
    if [ ! -f "$snappy" ] && command -v apt-get >/dev/null; then
        die "the package libsnappy-dev is missing: install it, or run ./x setup"
    elif [ -f "$snappy" ] && conda_install "$work/conda" "${PACKAGES[@]}"; then
        cp "$work"/conda/lib/lib{rocksdb,zstd,z,bz2}.a "$work"/conda/lib/gcc/*/*/libstdc++.a "$snappy" "$work/lib"
        # A linker script, which `-lrocksdb` finds first. The `rocksdb` crate builds LZ4.
        echo "GROUP($(printf -- '-l:lib%s.a ' rocksdb zstd z bz2 snappy lz4 stdc++))" >"$work/lib/librocksdb.so"
    else
        say "compiling RocksDB from source, once (10 to 20 minutes): the prebuilt one needs micromamba and access to conda-forge"
        "$CHECKOUT/deploy/build/rocksdb-from-source.sh" "$work" >&2
        echo "GROUP(-l:librocksdb.a -l:liblz4.a)" >"$work/lib/librocksdb.so"
    fi
    # Cargo watches this file, and would build again if it were newer than the build that installed it.
    touch --date=2000-01-01 "$work/lib/librocksdb.a"
    mv "$work/lib" "$directory"
fi
echo "$directory"
