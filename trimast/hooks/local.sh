#!/bin/sh
# A hook for pools that starts agents on this machine: local.sh create|delete ID. See docs/guides/pools.md.
set -eu
umask 022
root=${POOL_DIR:-${XDG_STATE_HOME:-$HOME/.local/state}/trimast/pools}
dir=$root/$2
mkdir -p "$root"
exec 9<"$root"
flock 9 # The hook of a former leader may still be running.

id=$2
is_running() { [ -s "$dir/pid" ] && grep -qsF -- "$id" "/proc/$(cat "$dir/pid")/cmdline"; }

case $1 in
create)
    is_running && exit
    mkdir -p "$dir"
    (umask 077 && cat >"$dir/token")
    [ -s "$dir/token" ] && export TRIMAST_JOIN="$dir/token" TRIMAST_IDENTITY="$dir/identity"
    # The agents of one machine share the default ports.
    for first in $(seq 31980 -20 31000); do
        ln -sT "$2" "$root/ports-$first" 2>/dev/null && break
    done
    TRIMAST_RESOURCES=$(echo "$TRIMAST_RESOURCES" | sed "s/31000-32000/$first-$((first + 19))/")
    address=${POOL_ADDRESS:-127.0.0.1}
    setsid "$POOL_PYTHON" -P -m trimast.cli agent run --work-dir "$dir/work" --http-port 0 \
        --hostname "$address" --http-host "$address" >>"$dir/log" 2>&1 9<&- &
    echo $! >"$dir/pid"
    ;;
delete)
    exec 9<&-
    is_running && kill -USR1 "$(cat "$dir/pid")" # The agent terminates its tasks, and exits.
    for _ in $(seq 100); do is_running && sleep 0.2 || break; done
    is_running && kill -KILL "$(cat "$dir/pid")"
    # The launcher and the tasks outlive an agent that has crashed.
    [ -d "$dir/work" ] && "$POOL_PYTHON" -P -m trimast.local.pool_agents "$dir"
    [ -e "$dir/log" ] && mv "$dir/log" "$root/last.log"
    find "$root" -maxdepth 1 -name 'ports-*' -lname "$2" -delete
    rm -rf "$dir"
    ;;
esac
