#!/usr/bin/env bash
# Compiles RocksDB's C++ once a machine into one static library that every cargo profile links.
#
# The build script of `librocksdb-sys` would compile the same 340 files again for each profile, each
# set of flags and each checkout. This script lets it run once, keeps the archive and the matching
# headers under the user's cache folder, and links them as `.cargo/rocksdb`, where
# `.cargo/config.toml` points the build script at them.
#
# Most of the time goes into headers that every file includes. So the files are compiled in groups, as RocksDB's own
# `unity` build does with all of them, which takes a third of the time.
#
# The cache key names everything that changes the archive: the crate's version, the compiler and the flags.
#
#   rocksdb.sh [LINK]      another place for the link, if the variable CXX names another compiler
set -euo pipefail

ROCKSDB_CRATE_VERSION=0.25.0
# Files in one group. A group of 16 takes up to 1.5 GB of memory.
GROUP_FILES=16
# SSE4.2 and PCLMULQDQ give RocksDB its fast CRC32C. Every x86-64 server since 2010 has both.
case "$(uname -m)" in
    x86_64) CPU_FLAGS="-Ctarget-cpu=x86-64-v2 -Ctarget-feature=+pclmulqdq" ;;
    *) CPU_FLAGS="" ;;
esac

checkout=$(cd "$(dirname "$0")/../.." && pwd)
cache_root=${TRIREME_CACHE_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/trireme}
key=$(printf '%s\n' "$ROCKSDB_CRATE_VERSION" "$CPU_FLAGS" "$(${CXX:-c++} -dumpfullversion -dumpversion)${CXX:-}" "$(uname -m)" |
    sha256sum | cut -c1-16)
cache="$cache_root/rocksdb-$ROCKSDB_CRATE_VERSION-$key"

link=${1:-$checkout/.cargo/rocksdb}

link_into_checkout() {
    mkdir -p "$(dirname "$link")"
    ln -sfn "$cache" "$link"
}

if [ -f "$cache/lib/librocksdb.a" ]; then
    link_into_checkout
    exit 0
fi

mkdir -p "$cache_root"
exec 9>"$cache_root/rocksdb.lock"
if ! flock --nonblock 9; then
    echo "rocksdb: another build of the same library is running; waiting for it"
    flock 9
fi
if [ -f "$cache/lib/librocksdb.a" ]; then
    link_into_checkout
    exit 0
fi

work=$(mktemp -d "$cache_root/rocksdb-build.XXXXXX")
build_pid=
cleanup() {
    if [ -n "$build_pid" ] && kill -0 "$build_pid" 2>/dev/null; then
        kill "$build_pid" 2>/dev/null || true
    fi
    rm -rf "$work"
}
trap cleanup EXIT

mkdir -p "$work/crate/src"
cat >"$work/crate/Cargo.toml" <<TOML
[package]
name = "rocksdb-prebuild"
version = "0.0.0"
edition = "2021"

[workspace]

[dependencies]
rocksdb = { version = "=$ROCKSDB_CRATE_VERSION", default-features = false, features = ["lz4", "bindgen-runtime"] }
TOML
echo 'fn main() {}' >"$work/crate/src/main.rs"
unset ROCKSDB_LIB_DIR ROCKSDB_STATIC ROCKSDB_INCLUDE_DIR CARGO_TARGET_DIR CARGO_BUILD_BUILD_DIR
(cd "$work/crate" && cargo fetch --quiet)

# A copy of the crate that lists groups instead of files. Its build script chooses the flags, as always.
manifest=$(cd "$work/crate" && cargo metadata --format-version 1 |
    grep -o '"manifest_path":"[^"]*/librocksdb-sys-[^"]*/Cargo.toml"' | head -1 | cut -d'"' -f4)
sources="$work/librocksdb-sys"
cp -r "$(dirname "$manifest")" "$sources"
list="$sources/rocksdb_lib_sources.txt"
grep -v '^util/build_version.cc$' "$list" |
    awk -v size="$GROUP_FILES" -v folder="$sources/rocksdb" '{
        group = sprintf("group_%02d.cc", (NR - 1) / size)
        printf "#include \"%s\"\n", $1 > (folder "/" group)
        if ((NR - 1) % size == 0) print group
    }' >"$list.groups"
mv "$list.groups" "$list"
groups=$(wc -l <"$list")
printf '\n[patch.crates-io]\nlibrocksdb-sys = { path = "%s" }\n' "$sources" >>"$work/crate/Cargo.toml"

echo "rocksdb: compiling RocksDB, once on this machine"
(
    cd "$work/crate"
    RUSTFLAGS="$CPU_FLAGS" exec cargo build --release --quiet --target-dir "$work/target"
) >"$work/log" 2>&1 &
build_pid=$!

started=$SECONDS
reported=-1
while kill -0 "$build_pid" 2>/dev/null; do
    sleep 5
    compiled=$(find "$work/target" -path '*librocksdb-sys-*' -name '*group_*.o' 2>/dev/null | wc -l)
    if [ "$compiled" -ne "$reported" ]; then
        reported=$compiled
        passed=$((SECONDS - started))
        left=$((compiled > 0 ? passed * (groups - compiled) / compiled / 60 + 1 : 10))
        echo "rocksdb: $compiled of $groups groups compiled in $passed s, about $left min left"
    fi
done
if ! wait "$build_pid"; then
    cat "$work/log" >&2
    echo "rocksdb: the build failed; its output is above. It needs g++, libclang and 2 GB of memory." >&2
    exit 1
fi
build_pid=

archive=$(find "$work/target" -path '*librocksdb-sys-*' -name librocksdb.a | head -1)
headers="$sources/rocksdb/include"
[ -n "$archive" ] && [ -d "$headers" ]
staged="$work/staged"
mkdir -p "$staged/lib"
cp "$archive" "$staged/lib/"
cp -r "$headers" "$staged/include"
mkdir -p "$cache_root"
rm -rf "$cache"
mv "$staged" "$cache"
link_into_checkout
echo "rocksdb: done in $((SECONDS - started)) s"
