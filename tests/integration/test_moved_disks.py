"""The volumes of an agent follow its disk to another machine, but never a copy of that disk."""

import asyncio
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import RESOURCES, StartCluster, trimast
from tests.harness.cluster.lone_processes import running_agent
from tests.harness.conditions import eventually
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import kill_member


@contextmanager
def booted(cluster: ClusterFile, machine: Path, *settings: str) -> Iterator[Path]:
    """Run an agent, and yield its log. Each directory counts as a machine of its own."""
    machine.mkdir(exist_ok=True)
    log = machine / "agent.log"
    masters = ",".join(cluster.master_addresses)
    common = ("--hostname", "127.0.0.1", "--resources", RESOURCES)
    with running_agent(machine, *common, *settings, grpc=masters, log=log):
        yield log


def copy_disk(source: Path, target: Path) -> None:
    shutil.copytree(source, target, symlinks=True, ignore=shutil.ignore_patterns("socket"))


def append(cluster: ClusterFile, word: str) -> list[str]:
    """Append a word to a file in the volume, and return all its words."""
    script = f"cd $MESOS_SANDBOX; echo {word} >> data/words; cat data/words"
    result = trimast(cluster, "run", "--volume", "db:data:16M", "--", "sh", "-c", script)
    assert result.returncode == 0, result.stderr
    return result.stdout.split()


def wait_for_text(log: Path, pattern: str) -> str:
    assert eventually(lambda: bool(re.search(pattern, log.read_text())), 20), log.read_text()
    return str(re.findall(pattern, log.read_text())[0])


@pytest.mark.long
def test_only_the_confirmed_disk_serves_a_volume(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=0, settings="[master]\nagent_timeout_ms = 10000\n")
    original = tmp_path / "original"
    clone = tmp_path / "clone"
    moved = tmp_path / "moved"
    with booted(cluster, original):
        assert append(cluster, "one") == ["one"]
    copy_disk(original, clone)
    with booted(cluster, original):
        assert append(cluster, "two") == ["one", "two"]
    copy_disk(original, moved)

    with booted(cluster, moved) as log:
        confirmation = wait_for_text(log, r'moved_from = "\w+"')
    settings = tmp_path / "settings.toml"
    settings.write_text(f"[agent]\n{confirmation}\n")
    kill_member(cluster, asyncio.run(leader_of(cluster, timeout_s=20)).id)
    with booted(cluster, moved, "--config", str(settings)):
        assert append(cluster, "three") == ["one", "two", "three"]

    for outdated in (clone, original):
        with booted(cluster, outdated, "--moved-from", "anywhere") as log:
            wait_for_text(log, "is a copy of agent")

    # New inodes at the same path begin a new incarnation, as a reboot does.
    copy_disk(moved.rename(tmp_path / "before-reboot"), moved)
    with booted(cluster, moved):
        assert append(cluster, "four") == ["one", "two", "three", "four"]
