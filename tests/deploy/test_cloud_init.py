"""The cloud-init file keeps tasks from the metadata service."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest
import yaml

from deploy.release import ROOT

USER_DATA: Final = yaml.safe_load((ROOT / "deploy/cloud-init/user-data.yaml").read_text())
FILES: Final = {file["path"]: file["content"] for file in USER_DATA["write_files"]}
RULES: Final = "/etc/trimast/metadata-block.nft"
METADATA: Final = ("169.254.169.254", "fd00:ec2::254")
OTHER: Final = ("192.0.2.1", "2001:db8::1")
TASK_UID: Final = 2_010_000_000

# The machine is a new network namespace, whose only neighbors are a cloud and a container.
NETWORK: Final = """
mount -t tmpfs none /run
ip link set lo up
echo 1 > /proc/sys/net/ipv4/ip_forward
echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad
connect() {
    ip netns add $1
    ip netns exec $1 sh -c 'echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad'
    ip link add $1 up type veth peer name eth0 netns $1
    ip address add 10.0.$2.1/24 dev $1
    ip address add fd01:$2::1/64 dev $1
    ip -n $1 link set eth0 up
    ip -n $1 address add 10.0.$2.2/24 dev eth0
    ip -n $1 address add fd01:$2::2/64 dev eth0
    ip -n $1 route add default via 10.0.$2.1
    ip -n $1 route add default via fd01:$2::1
}
connect cloud 1
connect container 2
ip route add default via 10.0.1.2
ip route add default via fd01:1::2
for address in $ADDRESSES; do ip -n cloud address add $address dev eth0; done
nft --file "$RULES"
nft --file "$RULES"
"$PYTHON" -c "$PROBE"
"""
PROBE: Final = """
import ctypes, os, socket

def enter(namespace):
    assert ctypes.CDLL(None).setns(namespace, 0) == 0

machine = os.open("/proc/self/ns/net", os.O_RDONLY)
container = os.open("/run/netns/container", os.O_RDONLY)
enter(os.open("/run/netns/cloud", os.O_RDONLY))
options = {"family": socket.AF_INET6, "dualstack_ipv6": True}
servers = [socket.create_server(("", port), **options) for port in (53, 80)]
"x".encode("idna")  # Other users may not be able to import the codec.
task_uid = int(os.environ["TASK_UID"])
clients = {"root": (machine, 0), "process": (machine, task_uid), "container": (container, 0)}
for client, (namespace, uid) in clients.items():
    enter(namespace)
    os.seteuid(uid)
    for address in os.environ["ADDRESSES"].split():
        for port in (53, 80):
            try:
                socket.create_connection((address, port), timeout=30).close()
            except ConnectionRefusedError:
                print(client, address, port)
    os.seteuid(0)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_only_tasks_are_refused_and_only_by_the_metadata_service(tmp_path: Path) -> None:
    rules = tmp_path / "rules.nft"
    rules.write_text(FILES[RULES])
    variables = {
        "ADDRESSES": " ".join((*METADATA, *OTHER)),
        "RULES": str(rules),
        "PYTHON": sys.executable,
        "PROBE": PROBE,
        "TASK_UID": str(TASK_UID),
    }
    refused = subprocess.check_output(
        ["unshare", "--net", "--mount", "sh", "-ec", NETWORK], env=os.environ | variables, text=True
    )
    assert refused.splitlines() == [
        f"{client} {address} 80" for client in ("process", "container") for address in METADATA
    ]


def test_the_agent_starts_only_after_the_rules_at_each_boot() -> None:
    unit = FILES["/etc/systemd/system/trimast-metadata-block.service"].splitlines()
    assert f"ExecStart=nft --file {RULES}" in unit
    assert {"Before=trimast-agent.service", "RequiredBy=trimast-agent.service"} <= set(unit)
    assert USER_DATA["runcmd"][0] == "systemctl enable trimast-metadata-block"
