#!/usr/bin/env bash
# Builds the packages of a program.
#
#   build.sh PROGRAM IMAGES OUTPUT [FORMAT...]    the program, a folder with image archives, and the folder for the results
#
# The formats are `deb`, `rpm`, `image` (for containers) and `tar` (for machines without a network); by default all. Each but the
# image contains the program, its units, manual pages and completions. The archive also has the images, the Debian package and
# checksums. With PACKAGE_COMPRESSION=none, nothing is compressed: that is for tests.
set -euo pipefail

folder=$(cd "$(dirname "$0")" && pwd)
program=$(realpath "$1")
images=$(realpath "$2")
mkdir -p "$3"
output=$(realpath "$3")
shift 3
[ $# -gt 0 ] || set -- deb rpm image tar

version=$("$program" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)
# The time of all files, so that equal inputs give equal packages.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$folder" log -1 --format=%ct)}
export SOURCE_DATE_EPOCH
umask 022

if [ "${PACKAGE_COMPRESSION:-}" = none ]; then
    deb_compression=none rpm_payload=w.ufdio tar_filter=(cat) tar_suffix=tar
else
    deb_compression=xz rpm_payload=w6.xzdio tar_filter=(gzip --no-name) tar_suffix=tar.gz
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
results=()

# The files that all formats share. Each takes hard links of them.
root="$work/root"
install -D --mode 755 "$program" "$root/usr/bin/trireme"
"$program" __package "$root"
gzip --no-name --best "$root"/usr/share/man/man1/*.1
install -D --mode 644 "$folder/../../LICENSE" "$root/usr/share/doc/trireme/copyright"
install -D --mode 644 "$folder/../../docs/INSTALL.md" "$root/usr/share/doc/trireme/INSTALL.md"

# Prints the Debian packages that the program needs. The versions are those of its symbols, not those of this machine.
debian_dependencies() {
    local versions glibc
    versions=$(LC_ALL=C readelf --wide --version-info "$program")
    glibc=$(sed -n 's/.* Name: GLIBC_\([0-9.]*\) .*/\1/p' <<<"$versions" | sort --version-sort | tail -1)
    printf 'libc6 (>= %s), libgcc-s1 | libgcc1' "$glibc"
    [[ $versions != *libstdc++* ]] || printf ', libstdc++6'
}

build_deb() {
    local tree="$work/deb" name="trireme_${version}_$architecture.deb"
    cp --archive --link "$root" "$tree"
    # needrestart restarts services whose libraries have changed, on all servers at about the same time.
    install -D --mode 644 "$folder/needrestart.conf" "$tree/etc/needrestart/conf.d/trireme.conf"
    install -d "$tree/DEBIAN"
    cat >"$tree/DEBIAN/control" <<CONTROL
Package: trireme
Version: $version
Architecture: $architecture
Maintainer: Trireme developers <trireme@localhost>
Installed-Size: $(du --summarize --apparent-size --block-size=1K "$root" | cut -f1)
Depends: $(debian_dependencies)
Recommends: containerd | containerd.io, runc | containerd.io
Section: admin
Priority: optional
Description: Kubernetes-compatible control plane in one program
 Server, node agent and command line. After the installation, run
 "trireme install server --cluster-init" to create a cluster.
CONTROL
    echo /etc/needrestart/conf.d/trireme.conf >"$tree/DEBIAN/conffiles"
    install --mode 755 "$folder"/debian/* "$tree/DEBIAN/"
    dpkg-deb --build --root-owner-group "-Z$deb_compression" "$tree" "$output/$name" >/dev/null
    results+=("$name")
    deb="$output/$name"
}

build_rpm() {
    local tree="$work/rpm" said package
    cp --archive --link "$root" "$tree"
    mv "$tree/usr/share/zsh/vendor-completions" "$tree/usr/share/zsh/site-functions"
    said=$(rpmbuild -bb --quiet "$folder/trireme.spec" --define "_topdir $work/rpmbuild" --define "_tmppath $work" \
        --define "package_root $tree" --define "package_version ${version//-/\~}" --define "_binary_payload $rpm_payload" \
        --define "_binary_filedigest_algorithm 8" --define "_buildhost localhost" \
        --define "use_source_date_epoch_as_buildtime 1" --define "clamp_mtime_to_source_date_epoch 1" 2>&1) ||
        { echo "$said" >&2 && return 1; }
    package=$(echo "$work"/rpmbuild/RPMS/*/*.rpm)
    mv "$package" "$output/"
    results+=("$(basename "$package")")
}

build_image() {
    local tree="$work/image/root" name="trireme-$version-image-$architecture.tar" file
    mkdir -p "$tree/usr/bin" "$tree/var/lib/trireme" "$tree/tmp"
    ln "$root/usr/bin/trireme" "$tree/usr/bin/"
    for file in $(ldd "$program" | grep -o '/[^ ]*'); do
        install -D "$file" "$tree$file"
    done
    install -D --mode 644 /etc/ssl/certs/ca-certificates.crt "$tree/etc/ssl/certs/ca-certificates.crt"
    "$program" image build "$work/image" --file "$folder/Containerfile" --tag "trireme:$version" --quiet \
        --output "$output/$name" >/dev/null
    results+=("$name")
}

build_tar() {
    local name="trireme-$version-linux-$architecture" unit
    local tree="$work/$name"
    [ -n "${deb:-}" ] || build_deb
    mkdir -p "$tree/images" "$tree/systemd" "$tree/completions" "$tree/man"
    ln "$root/usr/bin/trireme" "$tree/"
    cp "$folder/../../LICENSE" "$folder/../../docs/INSTALL.md" "$deb" "$tree/"
    cp "$images"/*.tar "$tree/images/"
    cp "$root"/usr/share/man/man1/*.gz "$tree/man/"
    cp "$root/usr/share/bash-completion/completions/trireme" "$tree/completions/trireme.bash"
    cp "$root/usr/share/fish/vendor_completions.d/trireme.fish" "$root/usr/share/zsh/vendor-completions/_trireme" "$tree/completions/"
    for unit in "$root"/usr/lib/systemd/system/*.service; do
        sed 's|/usr/bin/trireme|/usr/local/bin/trireme|' "$unit" >"$tree/systemd/$(basename "$unit")"
    done
    (cd "$tree" && find . -type f ! -name SHA256SUMS -printf '%P\n' | LC_ALL=C sort | xargs -d '\n' sha256sum >SHA256SUMS)
    tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" --directory "$work" "$name" |
        "${tar_filter[@]}" >"$output/$name.$tar_suffix"
    results+=("$name.$tar_suffix")
}

for format; do
    case "$format" in
        deb | rpm | image | tar) "build_$format" ;;
        *) echo "error: unknown format '$format'; the formats are deb, rpm, image and tar" >&2 && exit 1 ;;
    esac
done
(cd "$output" && sha256sum "${results[@]}" >SHA256SUMS)
printf '%s\n' "${results[@]/#/$output/}" "$output/SHA256SUMS"
