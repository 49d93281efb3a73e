#!/usr/bin/env bash
# Makes the files of a new kind or controller, and enters them in their lists.
#
#   ./x new kind NAME [GROUP/]VERSION    such as: ./x new kind CSIStorageCapacity storage.k8s.io/v1
#   ./x new controller KIND              such as: ./x new controller Job
set -euo pipefail
cd "$(dirname "$0")/../.."

TEMPLATES=deploy/new
KIND_SOURCES=control-plane/kinds/src
KIND_DATA=control-plane/kinds/testdata
KINDS=$KIND_SOURCES/lib.rs
CONTROLLER_SOURCES=control-plane/controllers/src
CONTROLLERS=$CONTROLLER_SOURCES/lib.rs
NAMES=control-plane/world/src/controller/selection.rs

die() { printf 'error: %s\n' "$*" >&2; exit 1; }

usage() { sed -n '4,5s/^# *//p' "$0"; }

# CSIStorageCapacity is csi_storage_capacity.
snake_case() { sed -E 's/([A-Z]+)([A-Z][a-z])/\1_\2/g; s/([a-z0-9])([A-Z])/\1_\2/g' <<<"$1" | tr '[:upper:]' '[:lower:]'; }

# csi_storage_capacity is CsiStorageCapacity, as prost names the type.
camel_case() { awk -F_ '{ for (i = 1; i <= NF; i++) printf "%s%s", toupper(substr($i, 1, 1)), substr($i, 2) }' <<<"$1"; }

plural() {
    case "$1" in
        *[sx] | *ch | *sh) echo "$1es" ;;
        *[!aeiou]y) echo "${1%y}ies" ;;
        *) echo "$1s" ;;
    esac
}

# Fills a template in: fill TEMPLATE NAME=VALUE...
fill() {
    local text name
    text=$(cat "$TEMPLATES/$1")
    shift
    for pair in "$@"; do
        name=${pair%%=*}
        text=${text//@$name@/${pair#*=}}
    done
    printf '%s\n' "$text"
}

# Puts a line before the first line that equals another, at or after the first line that begins a section.
insert_before() {
    local file=$1 section=$2 before=$3 line=$4
    awk -v section="$section" -v before="$before" -v line="$line" '
        index($0, section) == 1 { inside = 1 }
        inside && !done && $0 == before { print line; done = 1 }
        { print }
        END { exit !done }' "$file" >"$file.new" || { rm -f "$file.new"; die "$file has no '$before' after '$section'"; }
    mv "$file.new" "$file"
}

# Enters a line in KINDS after the last kind of its group, because clients see the groups in this order. A new group comes last.
list_kind() {
    local last
    last=$(awk -v group="::<api::$1::" '/^    &/ && index($0, group) { last = NR } END { print last }' "$KINDS")
    if [ -n "$last" ]; then
        awk -v last="$last" -v line="$2" '{ print } NR == last { print line }' "$KINDS" >"$KINDS.new"
        mv "$KINDS.new" "$KINDS"
    else
        insert_before "$KINDS" "pub static KINDS" "];" "$2"
    fi
}

new_kind() {
    [ $# -ge 1 ] && [ $# -le 2 ] || die "usage: $(usage | head -1)"
    local kind=$1 api_version=${2:-v1}
    [[ $kind =~ ^[A-Z][A-Za-z0-9]*$ ]] || die "'$kind' is no name of a kind; write it in CamelCase, such as PodTemplate"
    [[ $api_version =~ ^([a-z0-9.-]+/)?v[0-9a-z]+$ ]] || die "'$api_version' is no API version; write [GROUP/]VERSION, such as apps/v1"
    local group="" version=${api_version##*/}
    [[ $api_version != */* ]] || group=${api_version%%/*}
    local module=${group%%.*} file type data proto
    module=${module:-core}
    file=$(snake_case "$kind")
    type=$(camel_case "$file")
    data=$KIND_DATA/${api_version//\//.}.$kind.json
    [ ! -e "$KIND_SOURCES/$file.rs" ] && [ ! -e "$KIND_SOURCES/$file" ] || die "$KIND_SOURCES/$file exists"

    local values=("KIND=$kind" "TYPE=$type" "GROUP=$group" "VERSION=$version" "API_VERSION=$api_version" "MODULE=$module"
        "PLURAL=$(plural "${kind,,}")" "SINGULAR=${kind,,}")
    proto=$(grep -lx "package kubernetes.$module.$version;" proto/kubernetes/*.proto || true)
    if [ -z "$proto" ]; then
        proto=proto/kubernetes/$module.proto
        [ ! -e "$proto" ] || proto=proto/kubernetes/${module}_$version.proto
        fill package.proto "${values[@]}" >"$proto"
    fi
    ! grep -q "^message $kind {" "$proto" || die "$proto has a message $kind already"
    { echo; fill kind.proto "${values[@]}"; } >>"$proto"
    fill kind.rs.txt "${values[@]}" >"$KIND_SOURCES/$file.rs"
    fill kind.json "${values[@]}" >"$data"
    insert_before "$KINDS" "mod binding;" "mod binding;" "mod $file;"
    list_kind "$module" "    &OpsOf::<api::$module::$version::$type>::new(),"
    cargo fmt --package trireme-kinds
    cat <<EOF
Made the kind $kind of $api_version. Next:
  1. $proto: add the fields, with the numbers and names of Kubernetes if it has the kind.
  2. $KIND_SOURCES/$file.rs: check the plural name and the scope, and add defaults, validation and columns.
     With a status, add "status" to the subresources, import super::spec_and_status, and add the line spec_and_status!();
  3. $data: give an example, and a change that makes it invalid.
  4. UPDATE_EXPECT=1 cargo test -p trireme-kinds         notes the stored form in that file.
     cargo test -p trireme-proto                         compares names and types with those of Kubernetes, but not the numbers.
CONTRIBUTING.md explains the steps.
EOF
}

new_controller() {
    [ $# -eq 1 ] || die "usage: $(usage | tail -1)"
    local kind=$1 file type path data namespace=""
    file=$(snake_case "$kind")
    type=$(camel_case "$file")
    path=$(sed -n "s/^ *&OpsOf::<api::\(.*::$type\)>::new(),$/\1/p" "$KINDS")
    [ -n "$path" ] || die "there is no kind $kind in $KINDS; make it with: ./x new kind $kind"
    [ ! -e "$CONTROLLER_SOURCES/$file.rs" ] || die "$CONTROLLER_SOURCES/$file.rs exists"
    data=$(find "$KIND_DATA" -name "*.$kind.json" | head -1)
    ! grep -q '"namespace"' "$data" || namespace=default
    fill controller.rs.txt "KIND=$kind" "TYPE=$type" "PATH=${path%::*}" "NAMESPACE=$namespace" "NAME=${kind,,}-controller" \
        >"$CONTROLLER_SOURCES/$file.rs"
    insert_before "$CONTROLLERS" "mod" "mod disruption;" "mod $file;"
    insert_before "$CONTROLLERS" "pub fn all()" "    ]" "        Box::new($file::${type}Controller),"
    insert_before "$NAMES" "pub const NAMES" "];" "    \"${kind,,}-controller\","
    cargo fmt --package trireme-controllers
    cat <<EOF
Made a controller of $kind. Next:
  1. $CONTROLLER_SOURCES/$file.rs: give it the name that kube-controller-manager uses, if there is one, also in
     $NAMES. Name the keys that a
     change concerns, and write reconcile and its tests. flow_schema.rs beside it is a short model.
  2. docs/CONTROLLERS.md: add a row with this name, or say in it what the controller does now.
  3. cargo test -p trireme-controllers
EOF
}

what=${1:-}
[ $# -eq 0 ] || shift
case "$what" in
    kind) new_kind "$@" ;;
    controller) new_controller "$@" ;;
    *) die $'usage:\n'"$(usage)" ;;
esac
