#!/usr/bin/env bash
# netavark 1.4.0 (Debian 12): the gateway of running containers changes its MAC address when another one stops.
#
# netavark creates its bridge without an address, so Linux gives it the lowest one among its ports. When that port
# leaves, the other containers still have the old address in their ARP caches. A udev rule that assigns addresses to
# new interfaces can hide this. Seen: "the bridge has changed its address from X to Y".
#
# Fails if a later version behaves in another way. Needs root, Debian 12, iptables and iproute2. All of it happens in
# network and mount namespaces of its own.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq netavark=1.4.0-3
dpkg -x netavark_*.deb package

unshare --net --mount bash -euo pipefail <<'SHELL'
mount -t tmpfs none /run
netavark() {
    package/usr/lib/podman/netavark --config /run "$1" "/run/netns/c$2" >/dev/null <<JSON
{"container_id": "c$2", "container_name": "c$2",
 "networks": {"net": {"interface_name": "eth0", "static_ips": ["172.28.0.$2"]}},
 "network_info": {"net": {"name": "net", "id": "net", "driver": "bridge", "network_interface": "test0",
    "dns_enabled": false, "internal": false, "ipv6_enabled": false,
    "subnets": [{"subnet": "172.28.0.0/24", "gateway": "172.28.0.1"}]}}}
JSON
}
address() {
    ip -brief link show test0 | awk '{print $3}'
}

ip netns add c2
ip netns add c3
netavark setup 2
first=$(address)
netavark setup 3
before=$(address)
if [ "$before" = "$first" ]; then netavark teardown 2; else netavark teardown 3; fi
after=$(address)
[ "$after" != "$before" ]
echo "the bridge has changed its address from $before to $after"
SHELL
