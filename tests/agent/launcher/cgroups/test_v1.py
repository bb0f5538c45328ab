"""Cgroup v1 has one limit for memory and swap together, and hierarchies that we do not use."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.launcher.cgroup_root import cgroup_root
from trimast.agent.launcher.cgroups.detection import cgroup_mounts
from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.launcher.cgroups.v1 import NEEDED, WITH_SWAP, V1Groups
from trimast.process.mounts import read_mounts

MIB = 1 << 20


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[tuple[V1Groups, Path] | None]:
    """None where the kernel has no such groups, or does not count swap."""
    _, mounts = cgroup_mounts(read_mounts())
    if not set(NEEDED) <= mounts.keys() or not (Path(mounts["memory"]) / WITH_SWAP).exists():
        yield None
        return
    try:
        groups = V1Groups(mounts, cgroup_root(tmp_path))
    except OSError:
        yield None
        return
    yield groups, Path(mounts["memory"]) / cgroup_root(tmp_path) / "g" / WITH_SWAP
    assert groups.remove("g")
    groups.close()


def test_a_task_cannot_swap(
    memory: tuple[V1Groups, Path] | None,
) -> None:
    if memory is None:
        return
    groups, with_swap = memory
    groups.make("g", Bounds(2, mem_bytes=64 * MIB))
    assert int(with_swap.read_text()) == 64 * MIB


@pytest.mark.parametrize("mem_bytes", [32 * MIB, 128 * MIB])
def test_a_new_limit_applies_to_both(memory: tuple[V1Groups, Path] | None, mem_bytes: int) -> None:
    if memory is None:
        return
    groups, with_swap = memory
    groups.make("g", Bounds(2, mem_bytes=64 * MIB))
    assert groups.resize("g", Bounds(2, mem_bytes=mem_bytes))
    assert int(with_swap.read_text()) == mem_bytes
    assert groups.memory("g").limit == mem_bytes


def test_a_removed_limit_is_removed_from_both(memory: tuple[V1Groups, Path] | None) -> None:
    if memory is None:
        return
    groups, with_swap = memory
    groups.make("g", Bounds(2, mem_bytes=64 * MIB))
    assert groups.resize("g", Bounds(2))
    assert int(with_swap.read_text()) > 1 << 60


def test_what_podman_left_in_unused_hierarchies_is_removed(tmp_path: Path) -> None:
    mounts = {name: str(tmp_path / name) for name in (*NEEDED, "blkio", "cpuset")}
    unified = tmp_path / "unified"
    groups = V1Groups(mounts, "trimast/own", hierarchies=[*mounts.values(), str(unified)])
    for name in NEEDED:
        (tmp_path / name / "cgroup.procs").touch()
    for mount in (tmp_path / "blkio", tmp_path / "cpuset", unified):
        (mount / "trimast/own").mkdir(parents=True)
    (unified / "trimast/other").mkdir()

    groups.close()

    assert [path.name for path in (tmp_path / "blkio").iterdir()] == []
    assert [path.name for path in (tmp_path / "cpuset").iterdir()] == []
    assert [path.name for path in (unified / "trimast").iterdir()] == ["other"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can close devices")
def test_below_a_list_of_allowed_devices_none_is_promised_to_be_closed(
    memory: tuple[V1Groups, Path] | None,
) -> None:
    if memory is None or "devices" not in memory[0]._paths:
        return
    groups, _ = memory
    Path(groups._paths["devices"], "devices.deny").write_text("a")
    Path(groups._paths["devices"], "devices.allow").write_text("c 1:* rwm")
    with pytest.raises(OSError, match="list of allowed devices"):
        groups.make("g", Bounds(2, closed_devices=((1, 5),)))
    assert groups.names() == []
