"""A framework and an executor on pymesos finish their tasks while two leaders are killed.

It knows one follower, or looks for the leader with kazoo, pymesos' client for ZooKeeper.
"""

import asyncio
import json
import os
import shlex
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.conformance.pymesos import install
from tests.conformance.scenarios import Served
from tests.conformance.zookeeper_ports import zookeeper_address
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive

HERE = Path(__file__).parent
TASKS = 40
KILL_AFTER_FINISHED = (8, 22)
LEADER_WITHIN_S = 20.0
DONE_WITHIN_S = 100


def events(scheduler: subprocess.Popen[str]) -> Iterator[dict[str, Any]]:
    assert scheduler.stdout is not None
    for line in scheduler.stdout:
        yield json.loads(line)


def kill_leader(cluster: ClusterFile) -> None:
    kill_member(cluster, asyncio.run(leader_of(cluster, LEADER_WITHIN_S)).id)


@pytest.mark.parametrize(
    "knows", ["one follower", pytest.param("ZooKeeper", marks=pytest.mark.long)]
)
def test_a_pymesos_framework_survives_two_failovers(
    disruptable: Served, tmp_path: Path, knows: str
) -> None:
    cluster = disruptable.cluster
    ledger = tmp_path / "ledger"
    executor = shlex.join([sys.executable, str(HERE / "an_executor.py")])
    executor = f"PYTHONPATH={shlex.quote(str(install.DIRECTORY))} exec {executor}"
    address = disruptable.follower
    if knows == "ZooKeeper":
        address = zookeeper_address(cluster)
    command = [sys.executable, str(HERE / "a_scheduler.py"), address, str(TASKS)]
    kills = list(KILL_AFTER_FINISHED)
    states: dict[str, list[str]] = {}
    heard: Counter[str] = Counter()
    ids: set[str] = set()
    deadline_s = time.monotonic() + DONE_WITHIN_S
    with subprocess.Popen(
        [*command, str(ledger), executor],
        env={**os.environ, "PYTHONPATH": str(install.DIRECTORY)},
        stdout=subprocess.PIPE,
        text=True,
    ) as scheduler:
        for event in events(scheduler):
            assert time.monotonic() < deadline_s
            heard[event["kind"]] += 1
            if event["kind"] == "registered":
                ids.add(event["framework_id"])
            if event["kind"] == "update":
                told = states.setdefault(event["task_id"], [])
                told += [event["state"]] if event["state"] not in told else []
            finished = sum("TASK_FINISHED" in told for told in states.values())
            if kills and finished >= kills[0]:
                kills.pop(0)
                kill_leader(cluster_in(cluster.directory))
                if not kills:
                    # The first one was away until now. A majority has to be there, and so has the
                    # only address that pymesos knows.
                    asyncio.run(revive(cluster.directory))
    assert scheduler.returncode == 0
    assert kills == []
    assert len(ids) == 1
    assert heard["disconnected"] >= len(KILL_AFTER_FINISHED)
    assert heard["error"] == 0
    ran = Counter(ledger.read_text().splitlines())
    kinds = ("by an executor", "by a command")
    assert ran == Counter(f"t{number} {kinds[number % 2]}" for number in range(TASKS))
    ends = [told[-1] for told in states.values() if "TASK_RUNNING" in told]
    assert ends == ["TASK_FINISHED"] * TASKS
