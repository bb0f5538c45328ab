"""Commands that do not fit the state of the local cluster are refused without changes."""

import asyncio
import dataclasses
import os
import socket
from collections.abc import Sequence
from pathlib import Path
from random import Random

import pytest

from tests.harness.conditions import eventually
from trimast.cli.connection import Masters
from trimast.cli.local.commands import AGENTS_MAX, MASTERS_MAX
from trimast.local import processes, startup
from trimast.local.cluster_file import ClusterFile, plan_cluster, save
from trimast.local.lifecycle import (
    StartFailed,
    WrongState,
    bring_down,
    bring_up,
    cluster_in,
    default_ports,
    free_ports,
    is_free,
    kill_member,
    revive,
    start_one,
)
from trimast.local.processes import ProcessIdentity, identify_process, is_alive


def a_cluster(directory: Path, *, runs: bool) -> ClusterFile:
    cluster = plan_cluster(
        directory, range(20_001, 20_005), masters=1, agents=1, resources="cpus:1"
    )
    if runs:
        myself = dataclasses.replace(cluster.masters[0], process=identify_process(os.getpid()))
        cluster = cluster.replaced(myself)
    save(cluster)
    return cluster


def start_only_the_agent(directory: Path) -> ClusterFile:
    ports = free_ports(4, Random())
    cluster = plan_cluster(directory, ports, masters=1, agents=1, resources="cpus:1;mem:64")
    cluster = start_one(cluster, "a1")
    assert eventually((directory / "a1.ready").exists)
    return cluster


def test_a_running_cluster_is_not_started_again(tmp_path: Path) -> None:
    a_cluster(tmp_path, runs=True)
    with pytest.raises(WrongState, match=r"restart its stopped processes \(a1\)"):
        asyncio.run(bring_up(tmp_path))


def test_a_cluster_keeps_its_number_of_masters(tmp_path: Path) -> None:
    a_cluster(tmp_path, runs=False)
    with pytest.raises(WrongState, match=r"has 1 masters, not 3; .* trimast down --delete"):
        asyncio.run(bring_up(tmp_path, masters=3))


@pytest.mark.long
def test_a_stopped_cluster_can_get_other_agents(tmp_path: Path) -> None:
    first = asyncio.run(bring_up(tmp_path, masters=1, agents=2))
    bring_down(tmp_path)
    for count in (1, 3):
        cluster = asyncio.run(bring_up(tmp_path, agents=count))
        assert [agent.id for agent in cluster.agents] == ["a1", "a2", "a3"][:count]
        assert cluster.agents[0].agent_id == first.agents[0].agent_id
        bring_down(tmp_path)


def test_clusters_that_start_at_the_same_time_get_different_ports(tmp_path: Path) -> None:
    directories = [tmp_path / "first", tmp_path / "second"]
    ports = free_ports(4, Random())
    for directory in directories:
        directory.mkdir()
        save(plan_cluster(directory, ports, masters=1, agents=1, resources="cpus:1;mem:64"))

    async def start_both() -> list[ClusterFile]:
        return await asyncio.gather(*map(bring_up, directories))

    try:
        first, second = asyncio.run(start_both())
    finally:
        for directory in directories:
            bring_down(directory)
    assert first.agents[0].http != second.agents[0].http


def test_a_cluster_with_a_drained_agent_is_ready(tmp_path: Path) -> None:
    cluster = asyncio.run(bring_up(tmp_path, masters=1, agents=1, resources="cpus:1;mem:64"))
    try:
        with Masters(tuple(cluster.master_addresses), 10).api() as api:
            [agent] = api.list("/v1/agents")
            api.write("POST", f"/v1/agents/{agent['id']}/drain", {})
        assert asyncio.run(revive(tmp_path, timeout_s=10)) == []
    finally:
        bring_down(tmp_path)


def test_each_agent_offers_the_whole_machine(tmp_path: Path) -> None:
    cluster = plan_cluster(tmp_path, range(20_001, 20_007), masters=1, agents=3, resources="")
    arguments = startup.agent_arguments(cluster, cluster.agents[0])
    assert "--agents-on-machine" not in arguments


def test_a_cluster_can_be_deleted_without_files_of_its_user(tmp_path: Path) -> None:
    directory = tmp_path / "cluster"
    asyncio.run(bring_up(directory, masters=1, agents=1))
    settings = directory / "settings.toml"
    settings.touch()
    assert bring_down(directory, delete=True) == 2
    assert list(directory.iterdir()) == [settings]
    settings.unlink()
    a_cluster(directory, runs=False)
    bring_down(directory, delete=True)
    assert not directory.exists()


def test_what_a_killed_agent_has_left_is_released_once(tmp_path: Path) -> None:
    cluster = start_only_the_agent(tmp_path)
    kill_member(cluster, "a1")
    interrupted = tmp_path / "a1" / "launcher" / "bridges" / "task"
    interrupted.touch()
    bring_down(tmp_path)
    assert not interrupted.exists()
    log = tmp_path / "logs" / "a1.log"
    length = len(log.read_text())
    bring_down(tmp_path)
    assert len(log.read_text()) == length


def test_what_an_agent_has_left_is_released_if_it_does_not_stop_in_time(tmp_path: Path) -> None:
    start_only_the_agent(tmp_path)
    interrupted = tmp_path / "a1" / "launcher" / "bridges" / "task"
    interrupted.touch()
    bring_down(tmp_path, grace_s=0)
    assert not interrupted.exists()


def test_only_running_processes_are_killed_and_only_exited_ones_are_started(tmp_path: Path) -> None:
    with pytest.raises(WrongState, match="there is no cluster"):
        cluster_in(tmp_path)
    cluster = a_cluster(tmp_path, runs=True)
    with pytest.raises(WrongState, match="a1 is not running"):
        kill_member(cluster, "a1")
    with pytest.raises(WrongState, match="m1 is running"):
        start_one(cluster, "m1")
    with pytest.raises(WrongState, match=r"there is no m9 in .*; there are: m1, a1"):
        kill_member(cluster, "m9")


@pytest.mark.parametrize("after_the_start", [False, True])
def test_a_start_that_fails_leaves_nothing_running(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, after_the_start: bool
) -> None:
    """The third process cannot start, or the disk is too full to record that it has."""
    started: list[ProcessIdentity] = []

    def start(module: str, arguments: Sequence[str], log: Path) -> ProcessIdentity:
        if len(started) == 2 and not after_the_start:
            raise OSError("no third process")
        started.append(processes.start_detached(module, arguments, log))
        return started[-1]

    def save_two(cluster: ClusterFile) -> None:
        if len(started) == 3:
            raise OSError("no third process")
        save(cluster)

    monkeypatch.setattr(startup, "start_detached", start)
    monkeypatch.setattr(startup, "save", save_two)
    with pytest.raises(OSError, match="no third process"):
        asyncio.run(bring_up(tmp_path, masters=3, agents=1))
    assert len(started) == 2 + after_the_start
    assert not any(map(is_alive, started))


def test_a_failed_start_is_reported_with_the_end_of_the_log(tmp_path: Path) -> None:
    (tmp_path / "m1").write_text("a file where a directory should be", encoding="utf-8")
    with pytest.raises(StartFailed, match=r"(?s)m1 exited; the end of .*m1\.log:\n  .*m1"):
        asyncio.run(bring_up(tmp_path, masters=1, agents=0, timeout_s=20))
    assert cluster_in(tmp_path).alive == ()


def test_free_ports_are_below_those_of_outgoing_connections() -> None:
    text = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii")
    ports = free_ports(20, Random(1))
    assert len(set(ports)) == 20
    assert max(ports) < max(11_000, int(text.split()[0]))
    assert not set(free_ports(5, Random(1), taken=ports)) & set(ports)


def test_a_port_in_use_is_not_free() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert not is_free(server.getsockname()[1])


def test_browsers_accept_all_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """In Chromium, ERR_UNSAFE_PORT; in Firefox, "This address is restricted"."""
    assert not is_free(5060)
    monkeypatch.setattr(socket.socket, "bind", lambda _self, _address: None)
    assert default_ports(MASTERS_MAX, AGENTS_MAX) is not None
    monkeypatch.setattr(Random, "sample", lambda _self, _ports, k: [10_080, 10_081, 10_082][:k])
    assert 10_080 not in free_ports(1, Random(1))


def test_the_usual_ports_begin_with_5050_if_all_are_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.local.lifecycle.is_free", lambda port: port != 5351)
    assert default_ports(masters=2, agents=1) == [5050, 5052, 5053, 5150, 5152, 5153, 5051]
    assert default_ports(masters=1, agents=4) is None


def test_free_ports_are_not_those_of_tasks() -> None:
    assert max(free_ports(500, Random(1))) < 31_000
