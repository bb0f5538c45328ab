# The main process of a master's container. The argument is the name of its Secret.

# Without an identity, wait for the Secret, or for an operator to join or restore this master.
if [ ! -e "$TRIMAST_IDENTITY/cert.pem" ] && [ ! -e "$TRIMAST_JOIN" ]; then
  printf '{"event": "waiting_for_identity", "level": "warning", "secret": "%s"}\n' "$1"
  until [ -e "$TRIMAST_JOIN" ]; do sleep 2; done
fi

stop() {
  kill $! 2>/dev/null
  wait $!
  exit $?
}

was_out_of_memory() {
  grep -qs '^oom_kill [1-9]' /sys/fs/cgroup/memory.events /sys/fs/cgroup/memory/memory.oom_control
}

# Kubernetes doubles its delay after each exit, up to five minutes, so SIGKILL from a drill must
# not end the container. All other exits do, so that Kubernetes reports them.
trap stop TERM
while true; do
  trimast master run &
  wait $! 2>/dev/null
  status=$?
  if [ $status != 137 ] || was_out_of_memory; then
    exit $status
  fi
  echo '{"event": "restarting_killed_master", "level": "warning"}'
done
