"""The tutorial of the shop runs as it is written, and rsyslog ships the logs of its services."""

import os
import re
import shutil
from pathlib import Path
from typing import Final

import pytest

from tests.harness.cluster.node_cluster import NodeCluster, start_node_cluster
from tests.harness.conditions import eventually
from tests.harness.sources import ROOT

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        os.geteuid() != 0
        or not any(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        or not all(map(shutil.which, ("ip", "cc", "curl", "busybox", "rsyslogd"))),
        reason="needs root, and make test-long",
    ),
]
PAGE: Final = (ROOT / "docs/tutorials/shop.md").read_text()


def follow_section(cluster: NodeCluster, title: str) -> None:
    """Run the commands of a section in one shell, and compare the output that it shows."""
    section = PAGE.split(f"## {title}\n")[1]
    lines = section.split("```console\n")[1].split("```")[0].splitlines()
    commands = [line[2:] for line in lines if line.startswith("$ ")]
    expected = [line for line in lines if not line.startswith("$ ")]
    [function] = re.findall(r"order\(\) .*", PAGE)
    output = cluster.read("\n".join([function, *commands])).splitlines()
    assert [line for line in output if line.isdecimal() or line in expected] == expected


def ship_logs(cluster: NodeCluster) -> Path:
    """Start the recipe on all agents, and return the file of the server that receives the lines."""
    settings = (ROOT / "deploy/rsyslog/trimast.conf").read_text()
    settings = settings.replace("logs.example.org", cluster.laptop.address)
    (cluster.shared / "agent.conf").write_text(f'global(workDirectory="/run")\n{settings}')
    (cluster.shared / "server.conf").write_text(
        'module(load="imtcp")\ninput(type="imtcp" port="514")\n*.* /mnt/shipped\n'
    )
    cluster.laptop.read("rsyslogd -f /mnt/server.conf -i NONE")
    (cluster.shared / "shipped").touch()
    for agent in cluster.agents:
        agent.read("rsyslogd -f /mnt/agent.conf -i NONE")
    return cluster.shared / "shipped"


def test_the_shop_survives_its_leader_and_the_machine_of_its_database() -> None:
    resources = "cpus:2;mem:4096;disk:500;gpus:2;ports:[31000-31099]"
    with start_node_cluster(masters=3, resources=resources) as cluster:
        cluster.masters[0].read("trimast config set agent_timeout_ms 15000")
        shipped = ship_logs(cluster)
        for name, text in re.findall(r"Save this as `(.+?)`.*?```\w+\n(.*?)```", PAGE, re.DOTALL):
            cluster.write(name, text)
        follow_section(cluster, "Start and update it")
        request = re.compile(r"alice/shop\.\d\.\d\.stderr .*POST /")
        assert eventually(lambda: len(request.findall(shipped.read_text())) == 2)
        assert "reading the last finished run" in cluster.run("trimast job fetch dump").err

        cluster.find_leader().power_off()
        follow_section(cluster, "Lose the leader")

        machine = cluster.find_agent("db.0.0")
        machine.power_off()
        assert eventually(lambda: "unreachable" in cluster.read("trimast volume list"))
        assert "trimast volume restore orders" in cluster.read("trimast explain db")
        follow_section(cluster, "Lose the database's machine")

        machine.power_on()
        machine.read("trimast start agent")
        states = "trimast volume list --json"
        assert eventually(lambda: '"used"' in cluster.read(states))
        fetch = "trimast volume fetch $(trimast volume list | awk '/given up/ {print $1}')"
        assert eventually(lambda: cluster.run(f"{fetch} copy").code == 0)
        follow_section(cluster, "Get the missing order")
        assert "it belongs to alice" in cluster.run(f"{fetch} --user alice", "bob").err
