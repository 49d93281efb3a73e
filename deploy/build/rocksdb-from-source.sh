#!/usr/bin/env bash
# rocksdb-from-source.sh DIRECTORY: compiles RocksDB into DIRECTORY/lib/librocksdb.a, for hosts without a prebuilt one.
#
# Most of the time goes into headers that every file includes. So the files are compiled in groups, as RocksDB's own
# `unity` build does with all of them, which takes a third of the time.
set -euo pipefail

ROCKSDB_CRATE_VERSION=0.25.0
# Files in one group. A group of 16 takes up to 1.5 GB of memory.
GROUP_FILES=16
# SSE4.2 and PCLMULQDQ give RocksDB its fast CRC32C. Every x86-64 server since 2010 has both.
case "$(uname -m)" in
    x86_64) CPU_FLAGS="-Ctarget-cpu=x86-64-v2 -Ctarget-feature=+pclmulqdq" ;;
    *) CPU_FLAGS="" ;;
esac

work=$1
build_pid=
cleanup() {
    if [ -n "$build_pid" ] && kill -0 "$build_pid" 2>/dev/null; then
        kill "$build_pid" 2>/dev/null || true
    fi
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
# The caller may be a build script.
unset ROCKSDB_LIB_DIR CARGO_{TARGET_DIR,BUILD_BUILD_DIR,ENCODED_RUSTFLAGS,MAKEFLAGS} RUSTC_{WORKSPACE_,}WRAPPER
export ROCKSDB_COMPILE=1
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

cp "$work"/target/release/build/librocksdb-sys-*/out/librocksdb.a "$work/lib/"
echo "rocksdb: done in $((SECONDS - started)) s"
