"""A pinned bridge keeps its MAC address when another container joins it."""

import os
import shutil
import subprocess
import sys

import pytest

FIRST = "02:00:00:00:00:09"
LOWER = "02:00:00:00:00:01"
SCRIPT = f"""
ip link add test0 type bridge
ip address add 10.88.0.1/16 dev test0
ip link add first address {FIRST} master test0 type veth
"$0" -c "from trimast.agent.runtime.podman.gateways import Gateways; Gateways().pin('$1')"
ip link add second address {LOWER} master test0 type veth
ip -brief link show test0
"""


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("ip"), reason="needs root and iproute2")
@pytest.mark.parametrize(("gateway", "expected"), [("10.88.0.1", FIRST), ("10.99.0.1", LOWER)])
def test_only_the_bridge_of_the_gateway_keeps_its_address(gateway: str, expected: str) -> None:
    command = ["unshare", "--net", "sh", "-ec", SCRIPT, sys.executable, gateway]
    assert expected in subprocess.check_output(command, text=True)
