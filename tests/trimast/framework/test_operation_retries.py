"""A scheduler receives the results of its operations, also after a failover."""

import asyncio

from tests.harness.clients.fake_master import AGENT, FRAMEWORK, FakeMaster, FakeStream, run
from trimast.framework import (
    Offer,
    OperationId,
    OperationState,
    OperationUpdate,
    Scheduler,
    SchedulerDriver,
    reserve,
    tracked,
)
from trimast.mesos.codecs.offers import operation_update_to_proto
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

OPERATION = OperationId("op-1")
RESERVE = tracked(reserve("db", cpus=1), OPERATION)
FINISHED = OperationUpdate(FRAMEWORK, OPERATION, AGENT, OperationState.FINISHED, uuid=b"u" * 16)
UNKNOWN_OTHER = OperationUpdate(FRAMEWORK, OperationId("other"), AGENT, OperationState.UNKNOWN)
UNKNOWN = OperationUpdate(FRAMEWORK, OPERATION, AGENT, OperationState.UNKNOWN)


class ReservingScheduler(Scheduler):
    """Reserves resources of every offer, and records updates about that."""

    def __init__(self) -> None:
        self.heard: asyncio.Queue[OperationUpdate] = asyncio.Queue()
        self.offered: list[Offer] = []

    def offers(self, driver: SchedulerDriver, offers: object) -> None:
        self.offered += offers  # type: ignore[arg-type]
        driver.launch(self.offered[-1], [], operations=[RESERVE])

    def operation_update(self, driver: SchedulerDriver, update: OperationUpdate) -> None:
        self.heard.put_nowait(update)

    async def hears(self) -> OperationUpdate:
        async with asyncio.timeout(5):
            return await self.heard.get()


def a_driver(scheduler: Scheduler, master: FakeMaster) -> SchedulerDriver:
    return SchedulerDriver(scheduler, "f", master.address)


def tell(stream: FakeStream, update: OperationUpdate) -> None:
    event = Event(type=Event.UPDATE_OPERATION_STATUS)
    event.update_operation_status.status.CopyFrom(operation_update_to_proto(update))
    stream.say(event)


async def begun(master: FakeMaster) -> FakeStream:
    stream = await master.stream()
    stream.subscribed()
    stream.offer("o1")
    [operation] = (await stream.next(Call.ACCEPT)).accept.operations
    assert operation.id.value == OPERATION
    return stream


def test_a_repeated_update_is_reported_once_and_acknowledged_again() -> None:
    async def story() -> None:
        scheduler = ReservingScheduler()
        async with FakeMaster() as master, a_driver(scheduler, master):
            stream = await begun(master)
            for _ in range(2):
                tell(stream, FINISHED)
                call = await stream.next(Call.ACKNOWLEDGE_OPERATION_STATUS)
                told = call.acknowledge_operation_status
                assert (told.operation_id.value, told.uuid) == (OPERATION, FINISHED.uuid)
                assert told.agent_id.value == AGENT
            assert await scheduler.hears() == FINISHED
            assert scheduler.heard.empty()

    run(story())


def test_with_explicit_acknowledgements_the_driver_sends_none() -> None:
    async def story() -> None:
        scheduler = ReservingScheduler()
        async with (
            FakeMaster() as master,
            SchedulerDriver(scheduler, "f", master.address, acknowledge=False) as driver,
        ):
            stream = await begun(master)
            driver.reconcile_operations(["other"])
            await stream.next(Call.RECONCILE_OPERATIONS)
            tell(stream, FINISHED)
            update = await scheduler.hears()
            tell(stream, FINISHED)
            tell(stream, UNKNOWN_OTHER)  # The scheduler has requested this response.
            await scheduler.hears()
            driver.revive()
            driver.acknowledge_operation(update)
            kinds = [(await stream.next_of_all()).type for _ in range(2)]
            assert kinds == [Call.REVIVE, Call.ACKNOWLEDGE_OPERATION_STATUS], "and not before"
            tell(stream, FINISHED)
            await stream.next(Call.ACKNOWLEDGE_OPERATION_STATUS)

    run(story())


def test_operations_that_may_be_lost_are_reconciled_after_a_failover() -> None:
    async def story() -> None:
        scheduler = ReservingScheduler()
        async with FakeMaster() as master, a_driver(scheduler, master):
            (await begun(master)).end()
            stream = await master.stream()
            stream.subscribed()
            call = await stream.next(Call.RECONCILE_OPERATIONS)
            asked = [each.operation_id.value for each in call.reconcile_operations.operations]
            assert asked == [OPERATION]
            tell(stream, UNKNOWN)
            assert await scheduler.hears() == UNKNOWN

    run(story())


def test_operations_can_be_reconciled_at_any_time() -> None:
    async def story() -> None:
        scheduler = ReservingScheduler()
        async with (
            FakeMaster() as master,
            SchedulerDriver(scheduler, "f", master.address) as driver,
        ):
            stream = await begun(master)
            driver.reconcile_operations()
            call = await stream.next(Call.RECONCILE_OPERATIONS)
            assert not call.reconcile_operations.operations
            driver.reconcile_operations(["other"])
            call = await stream.next(Call.RECONCILE_OPERATIONS)
            assert call.reconcile_operations.operations[0].operation_id.value == "other"

    run(story())
