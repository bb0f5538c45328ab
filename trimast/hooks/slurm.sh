#!/bin/sh
# A hook for pools that runs each agent in a Slurm allocation: slurm.sh create|delete ID.
# sbatch reads further options from variables such as SBATCH_PARTITION. See docs/guides/pools.md.
set -eu
umask 077
root=${POOL_DIR:-$HOME/.local/state/trimast/pools} # Shared by the masters and the nodes.
name=trimast-$2
mkdir -p "$root"
exec 9>"$root/$2.lock"
flock 9 # The hook of a former leader may still be running.

case $1 in
create)
    known=$(squeue --me --noheader --name "$name" --format %A)
    [ -n "$known" ] && exit
    cat >"$root/$2.token"
    [ "$POOL_GPUS" = 0 ] || export SBATCH_GRES="${SBATCH_GRES:-gpu:$POOL_GPUS}"
    sbatch --job-name "$name" --nodes 1 --cpus-per-task "$POOL_CPUS" --mem "${POOL_MEM_MIB}M" \
        --no-requeue --export ALL --chdir / --output "$root/$2.log" /dev/stdin "$root/$2.token" <<'SCRIPT'
#!/bin/sh
umask 022
dir=$(mktemp -d) && chmod 711 "$dir" || exit
[ -s "$1" ] && export TRIMAST_JOIN="$1" TRIMAST_IDENTITY="$dir/identity"
[ -s "$1" ] || POOL_ADDRESS=127.0.0.1 # Without certificates, a cluster is on one machine.
# Allocations on one node share the default ports.
first=$((31000 + SLURM_JOB_ID % 50 * 20))
TRIMAST_RESOURCES=$(echo "$TRIMAST_RESOURCES" | sed "s/31000-32000/$first-$((first + 19))/")
address=${POOL_ADDRESS:-$(hostname)}
# Without cgroups of their own, the tasks stay within the limits of the allocation.
"$POOL_PYTHON" -P -m trimast.cli agent run --work-dir "$dir/work" --isolation process \
    --on-sigterm stop --stop-grace-ms 20000 --http-port 0 --hostname "$address" --http-host "${POOL_ADDRESS:-0.0.0.0}" &
# A second signal must not end the wait: Slurm kills all processes when this script exits.
trap 'trap "" TERM; kill -USR1 $!' TERM
wait $! || wait $!
rm -rf "$dir"
SCRIPT
    ;;
delete)
    scancel --me --batch --signal TERM --state RUNNING --name "$name"
    for _ in $(seq 10); do
        [ -n "$(squeue --me --noheader --states RUNNING --name "$name")" ] || break
        sleep 1
    done
    scancel --me --name "$name"
    [ -e "$root/$2.log" ] && mv "$root/$2.log" "$root/last.log"
    rm -f "$root/$2.token" "$root/$2.lock"
    ;;
esac
