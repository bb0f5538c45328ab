"""A shortage begins below the reserve, and ends at twice as much."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from trimast.agent.core.events import DiskSpaceChanged
from trimast.agent.disk.free_space import DiskSpaceMonitor
from trimast.model.units import MIB


class Disk:
    """A disk with the free space that a test sets."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, reserve_mib: int = 64) -> None:
        self.told: list[DiskSpaceChanged] = []
        self.registry = CollectorRegistry()
        self.free_mib, self.free_files = 1_000, 100_000
        monkeypatch.setattr(os, "statvfs", self._statvfs)
        self.space = DiskSpaceMonitor(
            Path("/work"),
            reserve_bytes=reserve_mib * MIB,
            on_change=self.told.append,
            registry=self.registry,
        )

    def _statvfs(self, _path: Path) -> SimpleNamespace:
        return SimpleNamespace(
            f_frsize=MIB, f_bavail=self.free_mib, f_files=200_000, f_favail=self.free_files
        )

    def check(self, *, free_mib: int = 1_000, free_files: int = 100_000) -> list[str]:
        """Returns the reported changes."""
        self.free_mib, self.free_files = free_mib, free_files
        self.told.clear()
        self.space.check()
        return [event.shortage for event in self.told]


def test_a_shortage_is_reported_once_with_its_size(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Disk(monkeypatch)
    assert disk.check(free_mib=64) == []
    assert disk.check(free_mib=63) == [
        "its disk is nearly full (63.0 MiB are free, 64.0 MiB are reserved)"
    ]
    assert disk.check(free_mib=0) == []
    assert disk.registry.get_sample_value("trimast_agent_disk_free_bytes") == 0


def test_a_shortage_ends_at_twice_the_reserve(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Disk(monkeypatch)
    disk.check(free_mib=10)
    assert disk.check(free_mib=127) == []
    assert disk.check(free_mib=128) == [""]


def test_a_shortage_also_ends_if_the_reserve_stays_free(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Disk(monkeypatch)
    disk.check(free_mib=10)
    monkeypatch.setattr("trimast.agent.disk.free_space.STABLE_MS", 0)
    assert disk.check(free_mib=63) == []
    assert disk.check(free_mib=64) == [""]


def test_a_disk_without_inodes_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Disk(monkeypatch)
    assert disk.check(free_files=999) == [
        "its disk has room for only 999 more files; 1000 are reserved"
    ]
    assert disk.check(free_files=2_000) == [""]


def test_without_a_reserve_there_is_no_shortage(monkeypatch: pytest.MonkeyPatch) -> None:
    assert Disk(monkeypatch, reserve_mib=0).check(free_mib=0) == []


@pytest.mark.parametrize("reserve_mib", [0, 64])
@pytest.mark.parametrize("exhausted", ["free_mib", "free_files"])
def test_a_metric_shows_a_full_disk_with_any_reserve(
    monkeypatch: pytest.MonkeyPatch, reserve_mib: int, exhausted: str
) -> None:
    disk = Disk(monkeypatch, reserve_mib)
    disk.check(**{exhausted: 0})
    assert disk.registry.get_sample_value("trimast_agent_disk_full") == 1
    disk.check()
    assert disk.registry.get_sample_value("trimast_agent_disk_full") == 0
    assert disk.registry.get_sample_value("trimast_agent_disk_free_inodes") == 100_000
