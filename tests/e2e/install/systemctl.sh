#!/bin/bash
# Stands in for systemd's `systemctl`: starts and stops services as their units say.
words=()
for word; do [[ $word == --* ]] || words+=("$word"); done
verb=${words[0]} service=${words[1]}
process=$(cat "/run/$service.pid" 2>/dev/null)

# The process runs, and is not only waiting for its parent.
runs() {
    [ -n "$1" ] && grep -q '^State:.[^Z]' "/proc/$1/status" 2>/dev/null
}

is_ready() {
    case $service in
        trireme-server) trireme --kubeconfig /var/lib/trireme/admin.kubeconfig cluster status >/dev/null 2>&1 ;;
        trireme-agent) [ -s /var/lib/trireme-agent/in-service ] ;;
    esac
}

case $verb in
    show) [ "${words[2]}" = ActiveState ] && runs "$process" && echo active ;;
    is-active) runs "$process" || exit 3 ;;
    start)
        runs "$process" && exit 0
        unit=/etc/systemd/system/$service.service
        [ -e "$unit" ] || unit=/usr/lib/systemd/system/$service.service
        environment=$(sed -n 's/^EnvironmentFile=-//p' "$unit")
        set -a
        [ ! -e "$environment" ] || . "$environment"
        set +a
        eval "exec $(sed -n 's/^ExecStart=//p' "$unit")" </dev/null >>"/run/$service.log" 2>&1 &
        echo $! >"/run/$service.pid"
        until is_ready; do
            runs $! || exit 1
            sleep 0.1
        done
        ;;
    disable | stop)
        for service in "${words[@]:1}"; do
            process=$(cat "/run/$service.pid" 2>/dev/null)
            runs "$process" || continue
            kill "$process"
            while runs "$process"; do sleep 0.1; done
            rm "/run/$service.pid"
        done
        ;;
esac
exit 0
