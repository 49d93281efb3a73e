#!/usr/bin/env bash
# Keeps a data directory that a program has written, so that the tests of all later releases open it. Run it for each release.
#
#   keep.sh PROGRAM [FOLDER [PORT]]     writes FOLDER/CLUSTER_VERSION-VERSION.tar.gz; the default is the folder of this script
#
# The archive has the keys of a cluster that exists for a few seconds. They protect nothing.
set -euo pipefail

program=$(realpath "$1")
folder=$(realpath "${2:-$(dirname "$0")}")
work=$(mktemp -d)
trap '"$program" down --data-dir "$work" >/dev/null 2>&1; rm -rf "$work"' EXIT
export KUBECONFIG="$work/admin.kubeconfig" TRIREME_CONFIG=

up() { "$program" up --detach --servers 1 --agents 0 --base-port "$1" --data-dir "$work"; }

up "${3:-17443}"
"$program" create secret generic in-the-state --from-literal word=kept
# A clean stop flushes the state. After a kill, the last write is only in the log.
"$program" down --data-dir "$work"
up "${3:-17443}"
"$program" create configmap in-the-log --from-literal word=kept
server=$(grep -o '"pid":[0-9]*' "$work/run/server-1.json" | cut -d: -f2)
kill -KILL "$server"
"$program" down --data-dir "$work"

read -r version _ cluster_version _ < <("$program" __release)
tar --create --gzip --sparse --exclude RESERVE --exclude audit --exclude 'LOG*' --exclude 'OPTIONS-*' --owner 0 --group 0 \
    --numeric-owner --file "$folder/$cluster_version-$version.tar.gz" --directory "$work/servers" server-1
