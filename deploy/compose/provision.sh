# Creates the identities of the masters in the arguments, the token for agents, and the identity of a viewer.
# The administrator's identity is discarded: commands in the container of a master have the same permissions.
test -e /out/agents/token && exit

all=$(mktemp -d -p /dev/shm)
trap 'rm -rf "$all"' EXIT
trimast tls provision --dir "$all" --cluster compose --masters "$(for id; do printf '%s=%s,' "$id" "$id"; done)"
for id; do
    install -o 10001 -m 0400 "$all/masters/$id" "/out/$id/identity"
done
# The web UI and Prometheus run as different users.
install -m 0444 "$all"/monitoring/* /out/viewer
# The token comes last, so that an interrupted run is repeated.
install -m 0400 "$all/agents/token" /out/agents/token
