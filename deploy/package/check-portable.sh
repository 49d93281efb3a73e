#!/usr/bin/env bash
# Fails if a program needs more than a distribution with glibc 2.28 has.
#
#   check-portable.sh PROGRAM
set -euo pipefail

# The newest symbol versions of RHEL 8 and Debian 10.
declare -A NEWEST=([GLIBC]=2.28 [GCC]=7.0.0)

program=$1
dynamic=$(LC_ALL=C readelf --wide --dynamic "$program")
problems=()
for library in $(sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' <<<"$dynamic"); do
    case "$library" in
        libc.so.6 | libm.so.6 | libdl.so.2 | librt.so.1 | libpthread.so.0 | libutil.so.1 | libgcc_s.so.1 | ld-linux*) ;;
        *) problems+=("needs the library $library") ;;
    esac
done
! grep -Eq '\((RPATH|RUNPATH)\)' <<<"$dynamic" || problems+=("looks for libraries in a folder of the build machine")
for symbol in $(LC_ALL=C readelf --wide --version-info "$program" | sed -n 's/.* Name: \([^ ]*\) *Flags.*/\1/p' | sort -u); do
    newest=${NEWEST[${symbol%%_*}]:-0}
    printf '%s\n' "${symbol#*_}" "$newest" | sort --version-sort --check=quiet || problems+=("needs $symbol")
done
for problem in "${problems[@]}"; do
    echo "error: $program $problem, so it does not start on all systems with glibc ${NEWEST[GLIBC]}" >&2
done
[ "${#problems[@]}" -eq 0 ]
