import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from agent.edge.sandbox.disk_watch import DiskLimits, DiskWatch
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.events import DiskExceeded
from agent.held.task import Phase
from tests.agent.one_agent import AGENT, KEY, agent_with_running_task

MIB = 1024 * 1024


def test_a_task_that_exceeds_its_disk_is_reported(tmp_path: Path) -> None:
    state = agent_with_running_task().state
    task = state.tasks[KEY]
    task.metadata = replace(task.metadata, resources="cpus:1;disk:1")
    boxes = Sandboxes(tmp_path, kept_max=9, age_max_ms=10**9)
    box = boxes.create(AGENT, KEY, 7)
    registry = CollectorRegistry()
    told: list[DiskExceeded] = []
    limits = DiskLimits(has_quota=True, usual_bytes=0)
    watch = DiskWatch(state, boxes, told.append, limits=limits, every_ms=1000, registry=registry)
    (box / "file").write_bytes(bytes(MIB // 2))
    asyncio.run(watch.check())
    assert told == []
    (box / "file").write_bytes(bytes(2 * MIB))
    asyncio.run(watch.check())
    [exceeded] = told
    assert (exceeded.key, exceeded.fence, exceeded.over.limit_bytes) == (KEY, 7, MIB)
    assert exceeded.over.used_bytes >= 2 * MIB
    assert registry.get_sample_value("trimast_agent_disk_quota_exceeded_total") == 1
    watch.close()


@pytest.mark.parametrize(
    ("has_quota", "usual_mib", "asked_mib", "limit_mib"),
    [
        (False, 0, 4, None),
        (True, 0, 0, None),
        (True, 0, 4, 4),
        (False, 9, 0, 9),
        (False, 9, 4, 9),
        (False, 9, 20, 20),
        (True, 9, 4, 4),
        (True, 9, 0, 9),
    ],
)
def test_a_task_may_use_what_it_asked_for_or_what_is_usual(
    has_quota: bool, usual_mib: int, asked_mib: int, limit_mib: int | None
) -> None:
    task = agent_with_running_task().state.tasks[KEY]
    task.metadata = replace(task.metadata, resources=f"cpus:1;disk:{asked_mib}")
    limits = DiskLimits(has_quota, usual_mib * MIB)
    assert limits.of(task) == (None if limit_mib is None else limit_mib * MIB)
    task.phase = Phase.ENDED
    assert limits.of(task) is None
