#!/bin/sh
# Runs a program on a Ray cluster that has one node in each instance of a gang-scheduled job:
#
#   export RAY_AUTH_TOKEN=$(openssl rand -hex 32)
#   trimast submit --count 4 --gang --ports 8 --cpus 4 --memory 8G --env RAY_AUTH_TOKEN --file rayrun.sh \
#       --file train.py -- sh rayrun.sh python3 train.py
#
# Instance 0 is the head. It runs the program once all nodes have joined, and exits with its exit code. The other
# instances exit when the head has gone. See docs/guides/python.md.
set -eu

fail() {
    echo "rayrun.sh: $*" >&2
    exit 2
}

[ $# -gt 0 ] || fail "name a program, as in: sh rayrun.sh python3 train.py"
[ -n "${TRIMAST_PEERS:-}" ] || fail "this is not a gang; submit the job with --gang"
unset RANK LOCAL_RANK WORLD_SIZE # Ray's workers are not the ranks of one program.
[ -n "${PORT7:-}" ] || fail "a node needs 8 ports; submit the job with --ports 8"
[ "$TRIMAST_MEMORY_MIB" -ge 1024 ] || fail "a node needs at least --memory 1G, not $TRIMAST_MEMORY_MIB MiB"
# The instances share no secret that they could derive a token from, and the network is not a safe way to send one.
[ -n "${RAY_AUTH_TOKEN:-}" ] ||
    fail 'the nodes need a token; export RAY_AUTH_TOKEN=$(openssl rand -hex 32), and submit with --env RAY_AUTH_TOKEN'
command -v ray >/dev/null || fail "there is no ray in PATH: $PATH; install it on the agents, and set --env PATH=..."

export RAY_AUTH_MODE=token RAY_ADDRESS="$TRIMAST_PEER_0" RAY_USAGE_STATS_ENABLED=0
# Ray's monitor watches the memory of the whole machine, and would kill workers because of other jobs.
export RAY_memory_monitor_refresh_ms="${RAY_memory_monitor_refresh_ms:-0}"
# Without its head, a node would try to drain itself for 30 s before it stops.
export RAY_GRACEFUL_SHUTDOWN_DRAIN_TIMEOUT_S="${RAY_GRACEFUL_SHUTDOWN_DRAIN_TIMEOUT_S:-0}"
# These two servers have fixed ports by default, and no option.
export AUTOSCALER_METRIC_PORT=0 DASHBOARD_METRIC_PORT=0

address=$(echo "$TRIMAST_PEERS" | cut -d , -f $((TRIMAST_TASK_NUMBER + 1)))
host=$(echo "${address%:*}" | tr -d '[]')
gpus=$(echo "${TRIMAST_GPUS:-}" | tr , ' ' | wc -w)
memory=$((TRIMAST_MEMORY_MIB * 1024 * 1024))
# Logs and spilled objects belong in the sandbox, but its path is too long for Ray's Unix sockets.
mkdir -p "$MESOS_SANDBOX/ray-node"
exec 9<"$MESOS_SANDBOX/ray-node"
directory=/proc/$$/fd/9

start_node() {
    # With port 0, the kernel chooses the ports of the workers. Ray's default range is the same for all clusters.
    PYTHONUNBUFFERED=1 ray start --block --node-ip-address "$host" --temp-dir "$directory" \
        --num-cpus "$TRIMAST_CPUS" --num-gpus "$gpus" \
        --object-store-memory $((memory * 3 / 10)) --memory $((memory * 7 / 10)) \
        --node-manager-port "$PORT1" --object-manager-port "$PORT2" --runtime-env-agent-port "$PORT3" \
        --dashboard-agent-listen-port "$PORT4" --dashboard-agent-grpc-port "$PORT5" --metrics-export-port "$PORT6" \
        --min-worker-port 0 --max-worker-port 0 "$@" </dev/null >"$directory/start.log" 2>&1 &
    node=$!
    trap 'kill $node 2>/dev/null && wait $node || true' EXIT
    trap 'wait $node; exit 143' TERM # The agent signals all processes of the instance.
}

require_node() {
    kill -0 "$node" 2>/dev/null && return
    tail -n 30 "$directory/start.log" >&2
    fail "the Ray node has exited; its logs are in ray-node/ in the sandbox"
}

is_head_listening() {
    python3 -S -c '
import socket, sys
host, _, port = sys.argv[1].rpartition(":")
try:
    socket.create_connection((host.strip("[]"), port), 10).close()
except OSError as error:
    sys.exit(isinstance(error, ConnectionRefusedError) or sys.argv[2] == "starting")' "$RAY_ADDRESS" "$1"
}

if [ "$TRIMAST_TASK_NUMBER" != 0 ]; then
    until is_head_listening starting; do sleep 0.5; done
    start_node --address "$RAY_ADDRESS"
    # If the head cannot be reached at all, Ray or the masters decide that it is lost.
    while is_head_listening running; do
        require_node
        sleep 1
    done
    exit 0
fi

# Ray starts its client server if grpc is installed, by default at the same port for all clusters.
client=$(python3 -c 'import grpc' 2>/dev/null && echo "--ray-client-server-port=$PORT7" || true)
start_node --head --port "$PORT" --include-dashboard false $client
until grep -q "Ray runtime started" "$directory/start.log" 2>/dev/null; do
    require_node
    sleep 0.2
done
python3 -c '
import os, time, ray
ray.init(logging_level="error")
while sum(node["Alive"] for node in ray.nodes()) < int(os.environ["TRIMAST_COUNT"]):
    time.sleep(0.2)'
"$@"
