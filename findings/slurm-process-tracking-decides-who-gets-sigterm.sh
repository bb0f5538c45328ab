#!/usr/bin/env bash
# Slurm 22.05.8: `ProctrackType` decides which processes of a batch job get SIGTERM when Slurm ends the job.
#
# So a batch script cannot know whether its children have been signalled: it must forward the signal, and they must
# tolerate getting it twice. Seen after `scancel`, with cgroups v1:
#
#     proctrack/cgroup: script
#     proctrack/linuxproc: child script
#
# Fails if it behaves in another way. Needs root, cgroups v1, and the Debian packages iproute2, munge, slurmctld,
# slurmd and slurm-client. Slurm runs in a network namespace of its own.
set -euo pipefail
hash ip munged slurmctld slurmd sbatch # Fails with the names of missing programs.
[ "${1:-}" = inside ] || exec unshare --net bash "$0" inside
ip link set lo up
ip address add 192.0.2.1/32 dev lo # With only 127.0.0.1, Slurm resolves no address.
host=$(hostname -s)

await() {
    for _ in $(seq 300); do
        "$@" && return
        sleep 0.2
    done
    return 1
}
is_idle() { [ "$(sinfo -ho %t 2>/dev/null)" = idle ]; }

check() (
    directory=$(mktemp -d)
    trap 'kill $(jobs -p) || :; wait; rm -rf "$directory"; rmdir /sys/fs/cgroup/freezer/slurm_$host 2>/dev/null || :' EXIT
    cd "$directory"
    mkdir state spool signalled
    (umask 077 && head -c 64 /dev/urandom >key)
    export SLURM_CONF=$directory/slurm.conf
    echo CgroupPlugin=cgroup/v1 >cgroup.conf
    cat >slurm.conf <<CONFIGURATION
ClusterName=finding
SlurmctldHost=$host(127.0.0.1)
AuthInfo=socket=$directory/socket
StateSaveLocation=$directory/state
SlurmdSpoolDir=$directory/spool
SlurmctldPidFile=$directory/slurmctld.pid
SlurmdPidFile=$directory/slurmd.pid
ProctrackType=$1
KillWait=5
NodeName=$host NodeAddr=127.0.0.1
PartitionName=batch Nodes=ALL Default=YES State=UP
CONFIGURATION
    munged --foreground --force --socket="$PWD/socket" --key-file="$PWD/key" --pid-file="$PWD/pid" \
        --seed-file="$PWD/seed" 2>munged.log &
    await test -S socket
    slurmctld -D &>slurmctld.log &
    slurmd -D &>slurmd.log &
    await is_idle
    sbatch --quiet <<'SCRIPT'
#!/bin/sh
trap 'touch signalled/script' TERM
sh -c 'trap "touch signalled/child" TERM; touch started; while :; do sleep 1; done' &
while :; do sleep 1; done
SCRIPT
    await test -e started
    scancel --me
    await is_idle
    seen=$(cd signalled && echo *)
    echo "$1: $seen"
    [ "$seen" = "$2" ]
)

check proctrack/cgroup "script"
check proctrack/linuxproc "child script"
echo "As found: only proctrack/linuxproc sends SIGTERM to the children of a batch script."
