"""Large services are read in short iterations, and once for many clients."""

import asyncio
from typing import Any

import pytest

from tests.harness.leader.service_addresses import WEB, a_service, report
from tests.harness.master.applied_log import FakeAppliedLog
from trimast.master.discovery import catalog as subject
from trimast.master.discovery.catalog import AddressReader, StaleRegistry
from trimast.master.registry.services.addresses import address_of
from trimast.process.event_loop import Slice


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The numbers of the instances that were read."""
    seen: list[int] = []

    def noted(registry: Any, name: Any, number: int) -> Any:
        seen.append(number)
        return address_of(registry, name, number)

    monkeypatch.setattr(f"{subject.__name__}.address_of", noted)
    return seen


def test_clients_that_ask_at_the_same_time_share_the_work(
    reads: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subject, "CACHE_PER_INSTANCE_S", 0)
    cluster, log = a_service(), FakeAppliedLog()
    report(cluster, 1)
    reader = AddressReader(cluster.registry, log)

    async def story() -> None:
        first, second = await asyncio.gather(*(reader.addresses_of(WEB) for _ in range(2)))
        assert first is second
        assert [each.number for each in first] == [1]
        await reader.addresses_of(WEB)
        assert reads == [0, 1]
        report(cluster, 0)
        log.index += 1
        assert [each.number for each in await reader.addresses_of(WEB)] == [0, 1]

    asyncio.run(story())


def test_other_work_runs_while_a_large_service_is_read(
    reads: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Slice, "is_over", True)
    reader = AddressReader(a_service().registry, FakeAppliedLog())

    async def story() -> None:
        reading = asyncio.create_task(reader.addresses_of(WEB))
        for _ in range(2):  # The reader begins, and then its task.
            await asyncio.sleep(0)
        assert reads == [0]
        await reading

    asyncio.run(story())


@pytest.mark.parametrize(
    "log",
    [
        FakeAppliedLog(commit_index=0),
        FakeAppliedLog(commit_index=2),
        FakeAppliedLog(leader_term=2),  # The leader is new, and may not know yet what is committed.
    ],
)
def test_a_restarted_master_has_to_catch_up_with_the_leader_once(log: FakeAppliedLog) -> None:
    reader = AddressReader(a_service().registry, log)
    with pytest.raises(StaleRegistry):
        reader.check_current()
    log.index, log.term, log.commit_index = 3, log.leader_term, 3
    reader.check_current()
    log.leader_term += 1
    reader.check_current()
