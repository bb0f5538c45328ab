"""After any history of clones, the headroom is based on what sandboxes have written."""

from collections import Counter
from itertools import chain, count
from random import Random

import pytest
from msgspec import json

from trimast.agent.sandbox.collector.external_blocks import ExternalBlocks, ExternalSnapshot
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import (
    NO_FOOTPRINT,
    NO_GRID,
    Footprint,
    PackedPoints,
    Sample,
    TreeId,
)

FILE_BYTES = 100
DISK_BYTES = 100 * FILE_BYTES
DATA_SETS = range(3)


def list_points(files: list[int]) -> list[int]:
    return [file * FILE_BYTES + offset for file in files for offset in range(FILE_BYTES)]


class Disk:
    """Sandboxes whose files have one size. A file is identified by its position on the disk."""

    def __init__(self) -> None:
        self.sandboxes: dict[int, list[int]] = {}
        self.backup: list[int] = []
        self.has_room = True
        self._clock = count(1)
        self._shared = SharedBlocks(NO_GRID)
        self.external = ExternalBlocks(self._shared)
        self.take_reading()

    @property
    def size(self) -> Size:
        return Size(FILE_BYTES * sum(map(len, self.sandboxes.values())))

    def count_names(self) -> Counter[int]:
        return Counter(chain(DATA_SETS, self.backup, *self.sandboxes.values()))

    def list_results(self) -> list[int]:
        return sorted(set(chain(*self.sandboxes.values())).difference(DATA_SETS))

    def walk(self, files: list[int]) -> Footprint:
        names = self.count_names()
        private = list_points([file for file in files if names[file] == 1])
        shared = list_points([file for file in files if names[file] > 1])
        return Footprint(Sample(private, PackedPoints.pack(shared), len(shared)))

    def run_task(self, files: list[int]) -> None:
        name = next(self._clock)
        self.sandboxes[name] = files
        self.measure(name)
        self.take_reading()

    def measure(self, name: int) -> None:
        footprint = self.walk(self.sandboxes[name])
        self.external.record_sandbox(footprint)
        self._shared.put(TreeId("ann", name), footprint)

    def delete(self, name: int) -> None:
        del self.sandboxes[name]
        self._shared.put(TreeId("ann", name), NO_FOOTPRINT)
        self.take_reading()

    def audit(self) -> None:
        for name, files in self.sandboxes.items():
            self._shared.put(TreeId("ann", name), self.walk(files))
        self.take_reading()

    def restart(self) -> None:
        saved = json.encode(self.external.take_snapshot())
        self._shared = SharedBlocks(NO_GRID)
        self.external = ExternalBlocks(self._shared)
        self.external.restore(json.decode(saved, type=ExternalSnapshot))

    def take_reading(self) -> None:
        free = Size(DISK_BYTES - FILE_BYTES * len(self.count_names()))
        capacity = free.plus(self.size).minus(self._shared.measure_excess())
        for _ in range(2):
            now_ms = next(self._clock)
            self.external.record_capacity(capacity, now_ms, walked_ms=now_ms)
            self.external.forget_missing(free, is_complete=True, has_room=self.has_room)


@pytest.mark.parametrize("seed", range(20))
def test_only_results_count_whoever_has_cloned_them(seed: int) -> None:
    random = Random(seed)
    disk = Disk()
    for _ in range(40):
        disk.has_room = random.random() < 0.5
        unused = min(set(range(100)).difference(disk.count_names()))
        match random.choice(["task", "task", "task", "delete", "backup", "audit", "restart"]):
            case "task":
                sources = random.choice([DATA_SETS, [unused], disk.list_results() or [unused]])
                disk.run_task([random.choice(sources)] * random.randint(1, 2))
            case "delete" if disk.sandboxes:
                disk.delete(random.choice(list(disk.sandboxes)))
            case "backup":
                disk.backup = [] if disk.backup else disk.list_results()
                disk.take_reading()
            case "restart":
                disk.restart()
                disk.audit()
            case _:
                disk.audit()
        written = disk.size.minus(disk.external.measure_finished())
        assert written.bytes == FILE_BYTES * len(disk.list_results())


def test_a_data_set_stays_known_during_a_shortage_without_its_clones() -> None:
    disk = Disk()
    disk.has_room = False
    disk.run_task([0, 0])
    disk.delete(*disk.sandboxes)
    disk.restart()
    disk.sandboxes[0] = [0, 0]
    assert not disk.external.find_newly_shared(disk.walk([0, 0]))


def test_a_file_is_not_external_once_its_original_is_found() -> None:
    disk = Disk()
    disk.backup = [50]  # It stands for a cache that has not been measured yet.
    disk.run_task([50])
    assert disk.external.measure_finished() == disk.size
    disk.external.record_own(disk.walk([50]))
    assert not any(disk.external.measure_finished())


@pytest.mark.parametrize("seen", [[50], [50, 50]], ids=["private", "cloned"])
@pytest.mark.parametrize("is_clone_first", [False, True])
def test_a_result_is_not_external_while_its_sandbox_awaits_a_measurement(
    seen: list[int], is_clone_first: bool
) -> None:
    disk = Disk()
    disk.sandboxes[1] = seen
    disk.external.shared.replace_unfinished({TreeId("ann", "running"): disk.walk(seen)})
    disk.external.shared.replace_unfinished({})
    disk.external.forget_missing(Size(), is_complete=False, has_room=True)
    disk.sandboxes[2] = [50]
    for name in sorted(disk.sandboxes, reverse=is_clone_first):
        disk.measure(name)
    disk.take_reading()
    assert disk.size.minus(disk.external.measure_finished()).bytes == FILE_BYTES


def test_a_data_set_may_have_the_blocks_of_a_file_that_a_task_has_deleted() -> None:
    disk = Disk()
    disk.external.shared.replace_unfinished({TreeId("ann", "running"): disk.walk([0])})
    disk.external.shared.replace_unfinished({})
    disk.take_reading()
    disk.sandboxes[1] = [0]
    disk.measure(1)
    assert disk.external.measure_finished() == disk.size


@pytest.mark.parametrize("is_late", [False, True])
def test_a_volume_has_the_original_only_if_its_next_walk_finds_it(is_late: bool) -> None:
    disk = Disk()
    disk.backup = [50, 50]
    footprint = disk.walk([50])
    disk.external.record_sandbox(footprint)
    if is_late:
        disk.run_task([50])
    disk.external.record_lasting(footprint)
    assert any(disk.external.measure_in([footprint])) == is_late


def test_only_the_data_set_in_each_checkpoint_is_external() -> None:
    disk = Disk()
    disk.run_task([50, 50])
    disk.run_task([0])
    assert disk.external.measure_in([disk.walk([0, 50])] * 3) == Size(3 * FILE_BYTES)
