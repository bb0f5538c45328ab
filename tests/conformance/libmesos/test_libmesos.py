"""A framework on the native driver runs 200 tasks while a leader is killed every ten seconds.

Its detector for ZooKeeper finds each leader, too.
"""

import asyncio
import json
import re
import shlex
import subprocess
import sys
from collections import Counter
from functools import partial
from pathlib import Path
from random import Random

import pytest

from tests.conformance.libmesos import install
from tests.conformance.outages import LEADER_WITHIN_S, killed_leaders, proxy_to
from tests.conformance.zookeeper_ports import start_with_zookeeper_ports, zookeeper_address
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.failover import leader_of
from trimast.local.lifecycle import free_ports, kill_member

HERE = Path(__file__).parent
TASKS = 200
AWAY_S = 5.0
"""Starting it again takes as long, so that a leader is killed every ten seconds."""
DONE_WITHIN_S = 400
DETECTED = re.compile(r"A new leading master \(UPID=master@(\S+)\) is detected")

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(500),
    pytest.mark.skipif(not install.is_installed(), reason=install.SKIP_REASON),
]


def test_the_driver_of_libmesos_notices_no_failover(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=2)
    ledger = tmp_path / "ledger"
    executor = shlex.join([sys.executable, "-m", "trimast.examples.echo_executor"])
    executor = f"exec {executor}"
    with (
        proxy_to(cluster) as address,
        killed_leaders(cluster, first_after_s=AWAY_S, away_s=AWAY_S) as killed,
    ):
        program = (str(install.PYTHON), str(HERE / "a_framework.py"))
        done = subprocess.run(
            [*program, address, str(TASKS), str(ledger), executor],
            env=install.environment(),
            stdout=subprocess.PIPE,
            text=True,
            timeout=DONE_WITHIN_S,
            check=True,
        )
    events = [json.loads(line) for line in done.stdout.splitlines()]
    heard = Counter(event["kind"] for event in events)
    print(f"{len(killed)} leaders killed; {dict(heard)}")
    assert len(killed) > 1
    assert heard["registered"] == heard["done"] == 1
    assert heard["disconnected"] == heard["reregistered"] == heard["error"] == 0
    assert [event for event in events if event.get("state") in {"TASK_FAILED", "TASK_ERROR"}] == []
    last = {event["task"]: event["state"] for event in events if event["kind"] == "update"}
    assert last.pop("never") == "TASK_LOST"
    names = [f"t{number}" for number in range(TASKS)]
    with_executor = set(names[::10])
    expected = {n: "TASK_KILLED" if n in with_executor else "TASK_FINISHED" for n in names}
    assert last == expected
    assert Counter(ledger.read_text().split()) == Counter(set(names) - with_executor)


def test_the_detector_of_libmesos_finds_the_next_leader(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_with_zookeeper_ports(start_cluster, tmp_path)
    leader = asyncio.run(leader_of(cluster, LEADER_WITHIN_S))
    program = (str(install.PYTHON), str(HERE / "a_framework.py"))
    with subprocess.Popen(
        [*program, zookeeper_address(cluster), "1", "ledger", "executor"],
        env=install.environment(),
        stderr=subprocess.PIPE,
        text=True,
    ) as driver:
        assert driver.stderr is not None
        detected = (match[1] for line in driver.stderr if (match := DETECTED.search(line)))
        assert next(detected) == leader.http
        kill_member(cluster, leader.id)
        assert next(detected) == asyncio.run(leader_of(cluster, LEADER_WITHIN_S)).http
        driver.kill()


def test_the_driver_registers_again_when_the_proxy_was_restarted(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=1, agents=1)
    [port] = free_ports(1, Random())
    proxy = partial(proxy_to, cluster, "--zookeeper-port", str(port))
    program = (str(install.PYTHON), str(HERE / "a_framework.py"))
    arguments = (f"zk://127.0.0.1:{port}/mesos", str(TASKS), str(tmp_path / "ledger"), "false")
    with subprocess.Popen(
        [*program, *arguments], env=install.environment(), stdout=subprocess.PIPE, text=True
    ) as framework:
        assert framework.stdout is not None
        heard = (json.loads(line)["kind"] for line in framework.stdout)
        with proxy():
            assert next(heard) == "registered"
        with proxy():
            assert "reregistered" in heard
            framework.kill()
