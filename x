#!/usr/bin/env bash
# The one script for people and for CI: build, run, test, measure.
#
#   ./x up [--detach] [flags of `trireme up`]   build, start a local cluster, run examples/hello.yaml in it
#   ./x down [--wipe]                           stop it
#   ./x check                                   format, lints, unit tests of changed packages, a short simulation
#   ./x test                                    everything that must pass before a change lands
#   ./x fix                                     format, and apply the fixes that lints suggest
#   ./x build                                   the release binary and the example images
#   ./x package [--native]                      .deb, .rpm, container image and .tar.gz in target/package, for glibc 2.28 and
#                                               later; with --native, for this distribution only
#   ./x day-two [STEP...] [--previous PROGRAM]  three machines from the packages: upgrade, gameday, downgrade, replace, rotate,
#                                               restore and uninstall, while clients write and leaders die; needs root. With
#                                               --systemd, they boot a fresh Debian, run containers, and one reboots
#   ./x vm [CASE...] [--systemd-driver]         a node in a virtual machine with Debian 13: cgroup v2, AppArmor, NFS; needs root
#   ./x soak [--minutes N]                      all long tests, one after the other; the next six run one each
#   ./x apps [APPLICATION...] [--minutes N | --plant]
#                                               real applications under updates and faults, and a search for leaks; needs root
#   ./x chaos [--kills N] [--mode kill|stop]    kill leaders for longer than the tests do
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
#   ./x bench schedule [--quick] [--only PART]  scheduler and controllers with 5,000 hollow nodes
#   ./x bench network [--quick]                 changes of 44,000 services on their way to the nodes' kernels
#   ./x bench node [--quick]                    what the agent adds to the times of containerd; needs root
#   ./x bench page [--quick]                    the web page with 5,000 nodes, 50,000 pods and 2,000 changes a second
#   ./x bench store [--quick] [--only GROUP]    the store compared with Debian's etcd
#   ./x new kind NAME [GROUP/]VERSION | controller KIND    make the files of a new kind or controller
#   ./x setup                                   install missing packages and Rust
set -euo pipefail
cd "$(dirname "$0")"

IMAGE_DIR=target/images

say() { printf '\033[1m==>\033[0m %s\n' "$*"; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }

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
    deploy/build/rocksdb.sh
}

# The images of the demonstration and the tests, packed by the given program.
build_images() {
    TRIREME="$PWD/$1" deploy/build/image.sh >/dev/null
}

build_release() {
    setup
    deploy/build/page.sh
    say "building target/release/trireme (the first time takes 20 to 45 minutes on two cores)"
    cargo build --locked --release --package trireme
    build_images target/release/trireme
}

# The program of the packages. It has its own compilers, so it shares nothing with other builds.
build_portable() {
    local target=$PWD/target/portable
    setup
    deploy/build/page.sh
    deploy/build/portable.sh deploy/build/rocksdb.sh "$target/rocksdb"
    say "building target/portable/release/trireme"
    ROCKSDB_LIB_DIR=$target/rocksdb/lib ROCKSDB_INCLUDE_DIR=$target/rocksdb/include \
        deploy/build/portable.sh cargo build --locked --release --package trireme --target-dir "$target"
    deploy/package/check-portable.sh "$target/release/trireme"
    build_images target/portable/release/trireme
}

install_package_tools() {
    install_packages <<<$'dpkg-deb dpkg\nrpmbuild rpm\nreadelf binutils'
}

package() {
    local program
    install_package_tools
    case "$*" in
        "") program=target/portable/release/trireme; build_portable ;;
        --native) program=target/release/trireme; build_release ;;
        *) die "unknown argument '$*': usage: ./x package [--native]" ;;
    esac
    deploy/package/check-page.sh "$program"
    deploy/package/build.sh "$program" "$IMAGE_DIR" target/package
}

# One build for both, so that the crates which they share are compiled once.
build_bench() {
    setup
    deploy/build/page.sh
    say "building target/release/trireme and the benchmarks"
    cargo build --locked --release --package trireme --package trireme-bench
    build_images target/release/trireme
}

# The program for `./x up`: built in half the time, and less optimised.
build_up() {
    setup
    deploy/build/page.sh || say "the web page could not be built; the cluster runs without it"
    say "building target/up/trireme"
    build_with_progress --profile up --package trireme
    build_images target/up/trireme
}

# Seconds between two lines about the progress of a build.
PROGRESS_PERIOD_SECONDS=15
# Number of third-party crates that take as long as one of our packages.
OWN_PACKAGE_WEIGHT=40

# Runs `cargo build` and says how much of it is done, and how long the rest takes.
build_with_progress() {
    local total finished=0 compiled=0 started=$SECONDS told=$SECONDS line weight
    total=$(cargo tree --locked --package trireme --edges normal,build --prefix none | sed 's/ (\*)$//' | sort -u |
        awk -v own="$OWN_PACKAGE_WEIGHT" '{ total += /\(\// ? own : 1 } END { print total }')
    cargo build --locked --message-format json-render-diagnostics "$@" | while read -r line; do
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

# Installs a cargo subcommand: ready-made from conda-forge where there is a program for that, else compiled once.
install_cargo_tool() {
    local name=$1 tools=${TRIREME_CACHE_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/trireme}/tools conda
    PATH="$PATH:$tools/$name/bin"
    export PATH
    ! command -v "$name" >/dev/null || return 0
    for conda in micromamba mamba conda; do
        if command -v "$conda" >/dev/null; then
            say "installing $name with $conda"
            "$conda" create --yes --quiet --prefix "$tools/$name" --override-channels --channel conda-forge "$name" >/dev/null &&
                return 0
        fi
    done
    say "compiling $name (some minutes, once)"
    cargo install --locked --quiet --root "$tools/$name" "$name"
}

# Tests are built with all features of all packages, so that each crate is compiled once for them.
TEST_BUILD=(--locked --workspace --all-features)

lints() {
    step "formatting" cargo fmt --all --check
    step "lints" cargo clippy "${TEST_BUILD[@]}" --all-targets --quiet -- -D warnings
}

# Runs tests, and ends with a digest of the failed ones. An error's backtrace would show only frames of the async runtime.
nextest() {
    local report=target/nextest/default/junit.xml code=0
    rm -f "$report"
    # The servers of the tests would wait for the disk while the kernel writes the build's files.
    sync --file-system .
    RUST_LIB_BACKTRACE=0 cargo nextest run "${TEST_BUILD[@]}" --cargo-quiet "$@" || code=$?
    [ "$code" -eq 0 ] || [ ! -s "$report" ] || python3 tests/failures.py "$report" >&2 || true
    return "$code"
}

# The nextest filter for the packages that differ from the branch upstream, and for all that depend on them.
changed_packages() {
    local base file folder filter=
    base=$(git merge-base HEAD '@{upstream}' 2>/dev/null) || base=HEAD
    while read -r file; do
        folder=$(dirname "$file")
        while [ "$folder" != . ] && [ ! -f "$folder/Cargo.toml" ]; do folder=$(dirname "$folder"); done
        case "$folder:$file" in
            .:*.md) ;;
            # Outside of all packages: it may concern each of them.
            .:*) filter="all()" && break ;;
            *) filter="${filter:+$filter + }rdeps(=$(sed -n 's/^name = "\(.*\)"/\1/p' "$folder/Cargo.toml" | head -1))" ;;
        esac
    done < <({ git diff --name-only "$base" && git ls-files --others --exclude-standard; } | sort -u)
    echo "${filter:-all()}"
}

check() {
    setup
    install_test_packages
    install_cargo_tool cargo-nextest
    lints
    step "unit tests of what changed" nextest --lib --bins --no-tests pass --filterset "$(changed_packages)"
    step "simulation" simulate_some
    summary
}

simulate_some() {
    cargo build "${TEST_BUILD[@]}" --quiet --bin soak
    target/debug/soak sim --seeds 4 --fault-seconds 6
}

install_test_packages() {
    # The etcd-client crate, which judges our etcd API in the tests, is built with it.
    install_packages <<<$'protoc protobuf-compiler\n/usr/include/google/protobuf/descriptor.proto libprotobuf-dev'
}

build_tests() {
    cargo build "${TEST_BUILD[@]}" --quiet --tests --bin trireme --bin test-plugins
    mkdir -p target/faults
    cp -f target/debug/trireme target/faults/trireme
}

# The program as users get it. The second package gives third-party crates the features that they have in the tests.
build_program() {
    local warnings
    warnings=$(cargo build --locked --quiet --package trireme --package trireme-third-party 2>&1) || die "$warnings"
    [ -z "$warnings" ] || die "warnings without the feature \`faults\`:"$'\n'"$warnings"
    ! cmp --silent target/debug/trireme target/faults/trireme || die "the program and the one that can be broken are the same"
    deploy/package/check-page.sh target/debug/trireme
}

# Programs of others that tests use. What cannot be installed is told by the tests as not tested.
install_judges() {
    command -v apt-get >/dev/null || return 0
    (install_packages <<<$'etcd etcd-server\netcdctl etcd-client') ||
        say "etcd and etcdctl could not be installed: what needs them is not tested"
    (install_packages <<<$'python3 python3\n/usr/lib/python3*/ensurepip/__init__.py python3-venv\nopenssl openssl') ||
        say "Python could not be installed: what needs it is not tested"
    (install_packages <<<$'prometheus prometheus\npromtool prometheus') ||
        say "Prometheus could not be installed: what needs it is not tested"
}

test_all() {
    setup
    install_test_packages
    install_cargo_tool cargo-nextest
    install_cargo_tool cargo-deny
    install_package_tools
    install_judges
    export TRIREME_REQUIRE_CONTAINERD=${TRIREME_REQUIRE_CONTAINERD:-$([ "$(id -u)" -eq 0 ] && echo 1 || echo 0)}
    # Clients of the Kubernetes API that the tests fetch by themselves, and tell as not tested where they cannot be had.
    export TRIREME_REQUIRE_CLIENTS=${TRIREME_REQUIRE_CLIENTS:-$([ "${CI:-}" = true ] && [ "$(id -u)" -eq 0 ] && echo 1 || echo 0)}
    step "web page: build, types, format, unit tests, size" deploy/build/page.sh check
    lints
    step "documentation" env RUSTDOCFLAGS="-D warnings" cargo doc "${TEST_BUILD[@]}" --no-deps --quiet
    step "licences and sources" cargo deny --locked --log-level error check bans licenses sources
    step "build: tests, and the program that can be broken" build_tests
    step "build: the program" build_program
    step "build: the example image" build_images target/debug/trireme
    step "unit and integration tests" nextest --filterset 'not package(trireme-tests)'
    step "end-to-end tests, chaos, simulation and the proof" nextest --filterset 'package(trireme-tests)'
    summary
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
    cargo run --locked --profile sim --quiet --package trireme-tests --features faults --bin soak -- "$@"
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
    cargo run --locked --quiet --package trireme-fuzz --bin fuzz -- "$@"
}

command=${1:-help}
[ $# -gt 0 ] && shift
case "$command" in
    setup) setup ;;
    build) build_release ;;
    package) package "$@" ;;
    day-two) day_two "$@" ;;
    vm) virtual_machine "$@" ;;
    up)
        build_up
        exec target/up/trireme up --image-dir "$IMAGE_DIR" --filename examples/hello.yaml "$@"
        ;;
    down)
        [ -x target/up/trireme ] || die "target/up/trireme is not built: there is no local cluster of ./x up"
        exec target/up/trireme down "$@"
        ;;
    check) check ;;
    test) test_all ;;
    fix)
        setup
        cargo fmt --all
        cargo clippy --locked --workspace --all-features --all-targets --fix --allow-dirty --allow-staged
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
        build_bench
        [ "${1:-}" != store ] || install_packages <<<"etcd etcd-server"
        exec target/release/bench --trireme target/release/trireme "$@"
        ;;
    new) exec deploy/new/new.sh "$@" ;;
    help | -h | --help) sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//;p}' "$0" ;;
    *) die "unknown command '$command': see ./x help" ;;
esac
