#!/usr/bin/env bash
# The one script for people and for CI: build, run, test, measure.
#
#   ./x up [--release] [--detach] [FLAG...]     build, start a local cluster, run examples/hello.yaml in it; --release builds the
#                                               optimised binary; other flags are those of `trireme up`
#   ./x down [--wipe]                           stop it
#   ./x check                                   format, lints and unit tests of the packages that changed
#   ./x test [--full]                           what must pass before a change lands; --full adds repetitions, seed searches,
#                                               packaging, rustdoc and licences
#   ./x e2e [NAME...]                           only the end-to-end tests, or those of either tier whose name contains NAME
#   ./x fix                                     format, apply the fixes that lints suggest, update tests/workspace-hack
#   ./x build                                   the optimised binary, target/release/trireme, with fault injection for tests
#   ./x package [--native]                      .deb, .rpm, container image and .tar.gz in target/package, for glibc 2.28 and
#                                               later; with --native, for this distribution only
#   ./x day-two [STEP...] [--previous PROGRAM]  three machines from the packages: upgrade, gameday, downgrade, replace, rotate,
#                                               restore and uninstall, while clients write and leaders die; needs root. With
#                                               --systemd, they boot a fresh Debian, run containers, and one reboots
#   ./x vm [CASE...] [--systemd-driver]         a node in a virtual machine with Debian 13: cgroup v2, AppArmor, NFS; needs root
#   ./x soak [--minutes N]                      all long tests, one after the other; the next six run one each
#   ./x apps [APPLICATION...] [--minutes N | --plant]
#                                               real applications under updates and faults, and a search for leaks; needs root
#   ./x chaos [--kills N] [--mode kill|stop]    kill leaders for longer than the tests do; as root, also on slow disks and links
#   ./x linear [--peer etcd|trireme] [--fault F] [--rounds N | --seconds N] [--seed S]
#                                               check etcd's API for linearizability under faults; --regressions: old bugs
#   ./x sim [--seeds N | --seconds N] [--first S] [--seed S [--trace FILE]] [--plant BUG]
#                                               servers on a simulated network, clock and disk; a seed repeats a run
#   ./x fuzz [TARGET|all] [--seconds N] [--seed S] [--input FILE]
#                                               give the decoders invalid input; without a target, list the targets
#   ./x operators [PRODUCT...]                  nine operators, installed by Helm and kubectl, while leaders are killed; needs root
#   ./x dashboards CHECKOUT [--keep]            run each query of a checkout of kube-prometheus against a cluster; needs root
#   ./x page [SPEC...]                          the web page in Chromium, against a cluster under load
#   ./x bench basics                            the basic measurements in docs/BENCHMARKS.md
#   ./x bench api [--quick]                     the API with 5,000 nodes and 150,000 pods
#   ./x bench extension [--quick]               100,000 custom objects, 300 definitions, rules in CEL
#   ./x bench failover [--quick] [--only ROW] [--skip ROW]
#                                               slow disks, slow links and failing leaders, compared with etcd; needs root.
#                                               The row `saturation` takes ten minutes
#   ./x bench schedule [--quick] [--only PART]  scheduler and controllers with 5,000 hollow nodes
#   ./x bench network [--quick]                 changes of 44,000 services on their way to the nodes' kernels
#   ./x bench node [--quick]                    what the agent adds to the times of containerd; needs root
#   ./x bench page [--quick]                    the web page with 5,000 nodes, 50,000 pods and 2,000 changes a second
#   ./x bench store [--quick] [--only GROUP]    the store compared with Debian's etcd
#   ./x new kind NAME [GROUP/]VERSION | controller KIND    make the files of a new kind or controller
#   ./x setup                                   install missing packages, Rust and RocksDB
set -euo pipefail
cd "$(dirname "$0")"
source deploy/build/tools.sh

IMAGE_DIR=target/images

as_root() {
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        die "'$*' needs root, and sudo is not installed: run it as root, then this command again"
    fi
}

# Installs the Debian packages whose tools are missing: first word the command or file looked for, second the package.
install_packages() {
    local missing=() probe package
    while read -r probe package; do
        case "$probe" in
            /*) compgen -G "$probe" >/dev/null || missing+=("$package") ;;
            *) command -v "$probe" >/dev/null || [ -x "/usr/sbin/$probe" ] || missing+=("$package") ;;
        esac
    done
    [ "${#missing[@]}" -gt 0 ] || return 0
    command -v apt-get >/dev/null || die "missing: ${missing[*]}. Install them with your system's package manager."
    say "installing ${missing[*]}"
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

setup() {
    install_packages <<'PACKAGES'
cc gcc
c++ g++
make make
curl curl
/etc/ssl/certs/ca-certificates.crt ca-certificates
/usr/lib/llvm*/lib/libclang.so libclang-dev
/usr/lib/*/libsnappy.a libsnappy-dev
containerd containerd
runc runc
nft nftables
iptables iptables
ip iproute2
PACKAGES
    if ! command -v cargo >/dev/null && [ -x "$HOME/.cargo/bin/cargo" ]; then
        PATH="$HOME/.cargo/bin:$PATH"
    fi
    if ! command -v cargo >/dev/null; then
        say "installing Rust with rustup"
        curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --profile default
        PATH="$HOME/.cargo/bin:$PATH"
    fi
    export PATH
    [ "${ROCKSDB_LIB_DIR:-auto}" != auto ] || deploy/build/rocksdb.sh >/dev/null
}

# The images of the demonstration and the tests, packed by the given program.
build_images() {
    TRIREME="$PWD/$1" deploy/build/image.sh >/dev/null
}

# Every optimised build selects the same packages and features, so that all share their crates.
RELEASE_BUILD=(--locked --release --package trireme --package trireme-tests --package trireme-bench
    --features trireme/jemalloc,trireme/faults,trireme-tests/faults)

build_release() {
    deploy/build/page.sh
    setup
    say "building target/release/trireme (the first time takes about 20 minutes on two cores)"
    cargo build "${RELEASE_BUILD[@]}" --bin trireme "$@"
    build_images target/release/trireme
}

install_package_tools() {
    install_packages <<<$'dpkg-deb dpkg\nrpmbuild rpm\nreadelf binutils'
}

package() {
    local target=target compilers=()
    case "$*" in
        # Other compilers share nothing with the usual builds.
        "") target=target/portable compilers=(deploy/build/portable.sh) ;;
        --native) ;;
        *) die "unknown argument '$*': usage: ./x package [--native]" ;;
    esac
    local binary=$target/dist/trireme
    setup
    install_package_tools
    deploy/build/page.sh
    say "building $binary"
    "${compilers[@]}" cargo build --locked --profile dist --package trireme --features jemalloc --target-dir "$target"
    [ "$*" = --native ] || deploy/package/check-portable.sh "$binary"
    deploy/package/check-page.sh "$binary"
    build_images "$binary"
    deploy/package/build.sh "$binary" "$IMAGE_DIR" target/package
}

up() {
    local profile=debug flags=() flag
    for flag; do
        if [ "$flag" = --release ]; then profile=release; else flags+=("$flag"); fi
    done
    if [ "$profile" = release ]; then
        build_release
    else
        deploy/build/page.sh || say "the web UI could not be built; the cluster runs without it"
        setup
        say "building target/debug/trireme"
        build_with_progress
        build_images target/debug/trireme
        say "this is an unoptimised build, several times slower than Trireme is. To measure, use: ./x up --release"
    fi
    exec "target/$profile/trireme" up --image-dir "$IMAGE_DIR" --filename examples/hello.yaml "${flags[@]}"
}

down() {
    local binary
    for binary in target/{debug,release}/trireme; do
        [ ! -x "$binary" ] || exec "$binary" down "$@"
    done
    die "trireme is not built: there is no local cluster of ./x up"
}

# Seconds between two lines about the progress of a build.
PROGRESS_PERIOD_SECONDS=15
# Number of third-party crates that take as long as one of our packages.
OWN_PACKAGE_WEIGHT=12

# Runs `cargo build` and says how much of it is done, and how long the rest takes.
build_with_progress() {
    local total finished=0 compiled=0 started=$SECONDS told=$SECONDS line weight
    total=$(cargo tree --locked --package trireme --edges normal,build --prefix none | sed 's/ (\*)$//' | sort -u |
        awk -v own="$OWN_PACKAGE_WEIGHT" '{ total += /\(\// ? own : 1 } END { print total }')
    cargo build --locked --message-format json-render-diagnostics | while read -r line; do
        case "$line" in
            *'"kind":["custom-build"]'*) continue ;;
            *'"reason":"compiler-artifact"'*'"package_id":"path+'*) weight=$OWN_PACKAGE_WEIGHT ;;
            *'"reason":"compiler-artifact"'*) weight=1 ;;
            *) continue ;;
        esac
        finished=$((finished + weight))
        case "$line" in *'"fresh":false'*) compiled=$((compiled + weight)) ;; esac
        if [ "$compiled" -gt 0 ] && [ "$finished" -lt "$total" ] && [ $((SECONDS - told)) -ge "$PROGRESS_PERIOD_SECONDS" ]; then
            told=$SECONDS
            printf '    %s %% built, about %s min left\n' "$((100 * finished / total))" \
                "$(((SECONDS - started) * (total - finished) / compiled / 60 + 1))"
        fi
    done
}

# Time of each step, for the summary at the end.
STEPS=()

step() {
    local name=$1 started=$SECONDS
    say "$name"
    shift
    "$@"
    STEPS+=("$(printf '%6s s  %s' "$((SECONDS - started))" "$name")")
    printf '    %s s\n' "$((SECONDS - started))"
}

summary() {
    say "all passed in $((SECONDS / 60)) min $((SECONDS % 60)) s"
    printf '%s\n' "${STEPS[@]}"
}

# install_tool COMMAND [PACKAGE]: puts a command on the PATH, from conda-forge if the host lacks it.
install_tool() {
    local prefix=$CACHE/tools/$1
    export PATH="$PATH:$prefix/bin"
    command -v "$1" >/dev/null || conda_install "$prefix" "${2:-$1}"
}

install_cargo_tool() {
    ! install_tool "$1" 2>/dev/null || return 0
    say "compiling $1 (some minutes, once)"
    cargo install --locked --quiet --debug --root "$CACHE/tools/$1" "$1"
}

setup_tests() {
    setup
    # protoc builds the etcd-client crate.
    install_packages <<'PACKAGES'
protoc protobuf-compiler
/usr/include/google/protobuf/descriptor.proto libprotobuf-dev
python3 python3
PACKAGES
    (install_packages) <<'PACKAGES' || say "tests that need these packages will be skipped"
arping iputils-arping
ndisc6 ndisc6
etcd etcd-server
etcdctl etcd-client
/usr/lib/python3*/ensurepip/__init__.py python3-venv
openssl openssl
prometheus prometheus
PACKAGES
    install_tool kubectl kubernetes-client || say "kubectl is missing (install it, or micromamba): tests that need it will be skipped"
    [ "$(id -u)" -eq 0 ] || say "tests that need root will be skipped"
    install_cargo_tool cargo-nextest
}

lints() {
    step "formatting" cargo fmt --all --check
    step "lints" cargo clippy --locked "$@" --all-targets --quiet -- -D warnings
}

# Runs tests, and ends with the slowest, the skipped and the failed ones.
nextest() {
    local report=target/nextest/default/junit.xml code=0
    rm -f "$report"
    # The servers of the tests would wait for the disk while the kernel writes the build's files.
    sync --file-system .
    # An error's backtrace would show only frames of the async runtime.
    RUST_LIB_BACKTRACE=0 cargo nextest run --locked --cargo-quiet "$@" || code=$?
    [ ! -s "$report" ] || python3 tests/report.py "$report"
    return "$code"
}

# Prints a `--package` flag for each package with a file that differs from the upstream branch, and `--workspace` if shared
# settings do.
changed_packages() {
    local base file directory
    base=$(git merge-base HEAD '@{upstream}' 2>/dev/null) || base=HEAD
    { git diff --name-only "$base" && git ls-files --others --exclude-standard; } | while read -r file; do
        directory=$(dirname "$file")
        while [ ! -f "$directory/Cargo.toml" ]; do directory=$(dirname "$directory"); done
        [[ $directory != . || ! $file =~ \.(toml|lock)$ ]] || echo --workspace
        sed -n '/^name = /{s/.*"\(.*\)"/--package=\1/p;q}' "$directory/Cargo.toml"
    done | sort -u
}

check() {
    local packages
    mapfile -t packages < <(changed_packages)
    [ "${#packages[@]}" -gt 0 ] || { say "no package has changed; ./x test tests everything"; return; }
    setup_tests
    lints "${packages[@]}"
    step "unit tests" nextest "${packages[@]}" --no-tests pass --filterset 'not kind(test)'
    summary
}

# Builds the binaries that tests start, and the given test targets.
build_tests() {
    cargo build --locked --workspace --bins "$@"
    deploy/package/check-page.sh target/debug/trireme
    build_images target/debug/trireme
}

test_all() {
    local tier=()
    case "$*" in
        "") ;;
        --full) tier=(--ignore-default-filter) ;;
        *) die "unknown argument '$*': usage: ./x test [--full]" ;;
    esac
    # First, so that a missing Node.js is reported before anything is compiled.
    step "web UI: build, types, format, unit tests, size" deploy/build/page.sh check
    setup_tests
    lints --workspace
    if [ "$*" = --full ]; then
        install_package_tools
        install_cargo_tool cargo-deny
        install_cargo_tool cargo-hakari
        step "licences and sources" cargo deny --locked --all-features --log-level error check bans licenses sources
        step "workspace-hack" cargo hakari generate --diff
        step "documentation" env RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --quiet
        step "lints without fault injection" cargo clippy --locked --profile dist --package trireme --quiet -- -D warnings
    fi
    step "build" build_tests --tests
    step "tests" nextest --workspace --tests "${tier[@]}"
    summary
}

e2e() {
    setup_tests
    deploy/build/page.sh
    build_tests --test end_to_end
    nextest --workspace --test end_to_end ${1:+--ignore-default-filter} "$@"
}

# All long runs, one after the other, each for a fifth of the time, and then the operators. One that finds something does not keep the others.
soak() {
    local minutes=60 share targets found=()
    if [ "${1:-}" = --minutes ]; then
        minutes=${2:?--minutes needs a number}
        shift 2
    fi
    [ $# -eq 0 ] || die "unknown argument '$1': usage: ./x soak [--minutes N]"
    share=$((minutes * 60 / 5))
    build_release
    long_run sim --seconds "$share" || found+=(sim)
    long_run linear --seconds "$share" || found+=(linear)
    chaos_for "$share" || found+=(chaos)
    (apps --minutes "$((share / 60 + 1))") || found+=(apps)
    targets=$(fuzz | wc -l)
    fuzz all --seconds "$((share / targets + 1))" || found+=(fuzz)
    if [ "$(id -u)" -eq 0 ]; then
        operators || found+=(operators)
    else
        say "not tested: the operators need root"
    fi
    [ "${#found[@]}" -eq 0 ] || die "broken: ${found[*]}; the output above says how to repeat it"
    say "nothing was found in $minutes minutes"
}

chaos_for() {
    local end=$((SECONDS + $1))
    while [ "$SECONDS" -lt "$end" ]; do
        long_run chaos --kills 10 --mode kill && long_run chaos --kills 10 --mode stop || return 1
    done
}

# One of the runs that have no end of their own: `chaos`, `linear` or `sim`. Bugs can be planted; there is none unless it is asked for.
long_run() {
    cargo build "${RELEASE_BUILD[@]}" --bin soak && target/release/soak "$@"
}

operators() {
    install_packages <<<$'/usr/bin/python3 python3\n/usr/lib/python3*/ensurepip/__init__.py python3-venv'
    tests/operators/run target/release/trireme "$IMAGE_DIR" "$@"
}

apps() {
    install_packages <<<$'python3 python3\nmkfs.ext4 e2fsprogs'
    as_root tests/apps/run.py --trireme target/release/trireme "$@"
}

day_two() {
    build_release
    install_package_tools
    install_packages <<<"python3 python3"
    [[ " $* " != *" --systemd "* ]] || install_packages <<<"debootstrap debootstrap"
    as_root tests/day_two/run.py --trireme target/release/trireme "$@"
}

virtual_machine() {
    build_release
    install_package_tools
    install_packages <<<$'python3 python3\ndebootstrap debootstrap\nmkfs.ext4 e2fsprogs\nqemu-system-x86_64 qemu-system-x86\nssh openssh-client'
    as_root tests/vm/run.py --trireme target/release/trireme "$@"
}

dashboards() {
    [ -d "${1:-}/manifests" ] ||
        die "usage: ./x dashboards CHECKOUT, with a clone of https://github.com/prometheus-operator/kube-prometheus"
    build_release
    install_packages <<<$'prometheus prometheus\n/usr/bin/python3 python3\n/usr/lib/python3/dist-packages/yaml python3-yaml'
    as_root /usr/bin/python3 -B tests/monitoring/dashboards.py --trireme target/release/trireme --images "$IMAGE_DIR" "$@"
}

# Runs the page's `test` or `bench` in a browser.
page() {
    build_release
    install_packages <<<$'chromium chromium\ntop procps\nvi vim-tiny\n/usr/share/fonts/truetype/dejavu fonts-dejavu-core'
    if [ "$*" = "bench --quick" ]; then
        PAGE_NODES=500 PAGE_PODS=5000 PAGE_CHANGES=200 PAGE_ROUNDS=2 deploy/build/page.sh bench
    else
        deploy/build/page.sh "$@"
    fi
}

fuzz() {
    # Not optimised, so that numbers that overflow are found, too.
    cargo build --locked --quiet --package trireme-fuzz --package trireme-workspace-hack && target/debug/fuzz "$@"
}

command=${1:-help}
[ $# -gt 0 ] && shift
case "$command" in
    setup) setup ;;
    build) build_release ;;
    package) package "$@" ;;
    day-two) day_two "$@" ;;
    vm) virtual_machine "$@" ;;
    up) up "$@" ;;
    down) down "$@" ;;
    check) check ;;
    test) test_all "$@" ;;
    e2e) e2e "$@" ;;
    fix)
        setup_tests
        install_cargo_tool cargo-hakari
        cargo hakari generate
        cargo fmt --all
        cargo clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged
        ;;
    soak) soak "$@" ;;
    apps)
        build_release
        apps "$@"
        ;;
    chaos)
        build_release
        long_run chaos "$@"
        ;;
    linear)
        build_release
        install_packages <<<"etcd etcd-server"
        long_run linear "$@"
        ;;
    sim)
        setup
        long_run sim "$@"
        ;;
    fuzz)
        setup
        fuzz "$@"
        ;;
    operators)
        build_release
        operators "$@"
        ;;
    dashboards) dashboards "$@" ;;
    page) page test "$@" ;;
    bench)
        [ "${1:-}" != page ] || { page bench "${@:2}"; exit; }
        build_release --bin bench
        [ "${1:-}" != store ] || install_packages <<<"etcd etcd-server"
        if [ "${1:-}" = failover ]; then
            install_packages <<<"etcd etcd-server"
            as_root target/release/bench --trireme target/release/trireme "$@"
            exit
        fi
        exec target/release/bench --trireme target/release/trireme "$@"
        ;;
    new) exec deploy/new/new.sh "$@" ;;
    help | -h | --help) sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//;p}' "$0" ;;
    *) die "unknown command '$command': see ./x help" ;;
esac
