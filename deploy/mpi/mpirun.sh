#!/bin/sh
# Runs an MPI program on all instances of a gang-scheduled job:
#
#   trimast submit --count 4 --gang --ports 1 --file mpirun.sh -- sh mpirun.sh python3 train.py
#
# It needs MPICH on the agents, but no ssh. mpiexec runs in instance 0 and waits for its proxies at the port of
# that instance. Each instance starts the proxy that mpiexec would otherwise start by ssh.
#
# mpiexec and its proxies do not authenticate each other. Use this only where you trust all that reach the ports of
# the agents: see docs/reference/security.md.
set -eu

mpiexec --version | grep -q HYDRA || {
    echo "mpirun.sh: there is no mpiexec of MPICH in PATH: $PATH" >&2
    exit 127
}
# By default, mpiexec gives the directory and the environment of instance 0 to all ranks. With -wdir and -genvnone, each
# rank has those of its proxy, so of its own instance.
mpiexec="mpiexec -launcher manual -hosts $(seq -s , 0 $((TRIMAST_COUNT - 1))) -wdir /proc/self/cwd -genvnone"
said=$MESOS_SANDBOX/mpiexec

# The options of the proxies depend on the version of MPICH. mpiexec prints them, and then waits for proxies; at
# another port, where none comes.
$mpiexec true </dev/null >"$said" &
until grep -q HYDRA_LAUNCH_END "$said"; do
    kill -0 $! # Fails if mpiexec has ended.
    sleep 0.05
done
kill -9 $!
proxy=$(sed -n "s/--control-port [^ ]*/--control-port $TRIMAST_PEER_0/
    s/^HYDRA_LAUNCH: \(.*--proxy-id $TRIMAST_TASK_NUMBER\) *$/\1/p" "$said")

join() {
    until $proxy 2>>"$said"; do sleep 0.2; done # The other instances may start a little later.
}

if [ "$TRIMAST_TASK_NUMBER" != 0 ]; then
    join
    exit
fi
join &
mkfifo "$said.output"
grep --line-buffered -v ^HYDRA_LAUNCH <"$said.output" &
filter=$!
code=0
MPIEXEC_PORT_RANGE="$PORT:$PORT" $mpiexec "$@" </dev/null >"$said.output" || code=$?
wait $filter || true
exit $code
