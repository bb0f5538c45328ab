"""No launch is lost: not on an offer that is gone, not without a leader, not in a failover."""

import asyncio
from dataclasses import replace

from tests.harness.clients.fake_master import FakeMaster, FakeStream, an_update, run, uuid
from tests.harness.clients.recorder import QUICK, Recorder, driver_of, launch_one, subscribe
from trimast.framework import (
    OperationState,
    OperationUpdate,
    SchedulerDriver,
    StatusReason,
    StatusUpdate,
    TaskState,
    command_task,
    reserve,
    tracked,
)
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call

RESERVE = tracked(reserve("db", cpus=1), "op-1")


async def offered(scheduler: Recorder, master: FakeMaster) -> FakeStream:
    stream = await subscribe(master)
    stream.offer("o1")
    await scheduler.hears("offer o1")
    return stream


async def lose_leader(scheduler: Recorder, master: FakeMaster, stream: FakeStream) -> None:
    """No master leads until the test sets `master.leads`."""
    master.leads = False
    stream.end()
    await scheduler.hears("disconnected")


def launched_by(call: Call) -> list[str]:
    return [
        task.task_id.value
        for operation in call.accept.operations
        for task in (*operation.launch.task_infos, *operation.launch_group.task_group.tasks)
    ]


def test_a_launch_on_a_rescinded_offer_is_sent() -> None:
    async def story() -> None:
        async with FakeMaster() as master, driver_of(scheduler := Recorder(), master) as driver:
            stream = await offered(scheduler, master)
            stream.rescind("o1")
            await scheduler.hears("rescinded o1")
            driver.launch(scheduler.offered[0], [command_task("t1", "true")])
            accept = await stream.next(Call.ACCEPT)
            assert accept.accept.offer_ids[0].value == "o1"
            assert launched_by(accept) == ["t1"]

    run(story())


def test_a_launch_waits_for_the_next_leader() -> None:
    async def story() -> None:
        async with FakeMaster() as master, driver_of(scheduler := Recorder(), master) as driver:
            await lose_leader(scheduler, master, await offered(scheduler, master))
            driver.launch(scheduler.offered[0], [command_task("t1", "true")], operations=[RESERVE])
            assert driver.open_tasks == ("t1",)
            master.leads = True
            stream = await subscribe(master)
            call = await stream.next_of_all()
            assert launched_by(call) == ["t1"], "before the driver asks for it"
            assert call.accept.operations[0].id.value == "op-1"
            assert (await stream.next_of_all()).type == Call.RECONCILE_OPERATIONS
            stream.update(an_update("t1", TaskState.UNKNOWN))  # This precedes the launch.
            stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
            await scheduler.hears("t1 running")
        assert "t1 unknown" not in scheduler.told

    run(story())


def test_without_a_leader_a_launch_is_dropped_after_a_while() -> None:
    operations, tasks = list[OperationUpdate](), list[StatusUpdate]()

    class OperationRecorder(Recorder):
        def operation_update(self, driver: SchedulerDriver, update: OperationUpdate) -> None:
            operations.append(update)

    async def story() -> None:
        async with FakeMaster() as master:
            scheduler, settings = OperationRecorder(), replace(QUICK, launch_wait_ms=50)
            scheduler.on_update = lambda _driver, update: tasks.append(update)
            async with SchedulerDriver(scheduler, "f", master.address, settings=settings) as driver:
                stream = await offered(scheduler, master)
                await launch_one(driver, scheduler, stream, "sent")
                await lose_leader(scheduler, master, stream)
                for task in ("t1", "t2"):
                    offer = scheduler.offered[0]
                    driver.launch(offer, [command_task(task, "true")], operations=[RESERVE])
                driver.kill("t2")
                await scheduler.hears("t1 dropped", "t2 killed")
                master.leads = True
                stream = await subscribe(master)
                stream.update(an_update("sent", TaskState.UNKNOWN))
                await scheduler.hears("sent unknown")
        assert {update.state for update in operations} == {OperationState.DROPPED}
        assert tasks[0].reason is StatusReason.MASTER_DISCONNECTED
        assert tasks[0].message == "Task not launched: no master has led for 0.05 s"

    run(story())


def test_without_a_leader_an_operation_without_a_task_is_dropped_at_once() -> None:
    heard: asyncio.Queue[OperationUpdate] = asyncio.Queue()

    class OperationRecorder(Recorder):
        def operation_update(self, driver: SchedulerDriver, update: OperationUpdate) -> None:
            heard.put_nowait(update)

    async def story() -> None:
        async with (
            FakeMaster() as master,
            driver_of(scheduler := OperationRecorder(), master) as driver,
        ):
            await lose_leader(scheduler, master, await offered(scheduler, master))
            driver.launch(scheduler.offered[0], [], operations=[RESERVE])
            assert (await heard.get()).state is OperationState.DROPPED
            driver.stop(failover=True)

    run(story())


def test_only_a_limited_number_of_launches_waits_for_a_leader() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler, settings = Recorder(), replace(QUICK, calls_waiting_max=1)
            async with SchedulerDriver(scheduler, "f", master.address, settings=settings) as driver:
                await lose_leader(scheduler, master, await offered(scheduler, master))
                for task in ("t1", "t2"):
                    driver.launch(scheduler.offered[0], [command_task(task, "true")])
                await scheduler.hears("t2 dropped")
                assert driver.open_tasks == ("t1",)
                driver.stop(failover=True)

    run(story())


def test_tasks_that_the_next_leader_does_not_know_are_launched_again() -> None:
    async def story() -> None:
        async with FakeMaster() as master, driver_of(scheduler := Recorder(), master) as driver:
            stream = await offered(scheduler, master)
            tasks = [command_task(task, "true") for task in ("t1", "t2", "t3")]
            driver.launch(scheduler.offered[0], tasks, refuse_ms=7_000)
            first = await stream.next(Call.ACCEPT)
            stream.end()
            stream = await subscribe(master)
            check = await stream.checks.get()
            assert list(check.task_ids) == ["t1", "t2", "t3"]
            for task in ("t1", "t3"):
                stream.update(an_update(task, TaskState.UNKNOWN))
            stream.confirm(check.number)
            again = [await stream.next(Call.ACCEPT) for _ in range(2)]
            assert [launched_by(call) for call in again] == [["t1"], ["t3"]]
            for call in again:
                assert call.accept.offer_ids == first.accept.offer_ids
                assert call.accept.filters == first.accept.filters
            reason = StatusReason.INVALID_OFFERS
            stream.update(an_update("t3", TaskState.DROPPED, reason=reason))
            await scheduler.hears("t3 dropped")
            assert driver.open_tasks == ("t1", "t2")
        assert not {"t1 unknown", "t3 unknown"} & set(scheduler.told)

    run(story())


def test_a_lost_group_is_launched_again_as_a_whole_and_once() -> None:
    async def story() -> None:
        async with FakeMaster() as master, driver_of(scheduler := Recorder(), master) as driver:
            stream = await offered(scheduler, master)
            tasks = [command_task(task, "true") for task in ("t1", "t2")]
            driver.launch(scheduler.offered[0], tasks, group="pair")
            first = await stream.next(Call.ACCEPT)
            stream.end()
            stream = await subscribe(master)
            for task in ("t1", "t2"):
                stream.update(an_update(task, TaskState.UNKNOWN))
            assert await stream.next(Call.ACCEPT) == first
            stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
            assert (await stream.next_of_all()).type == Call.ACKNOWLEDGE

    run(story())


def test_a_launch_with_operations_is_not_repeated() -> None:
    async def story() -> None:
        async with FakeMaster() as master, driver_of(scheduler := Recorder(), master) as driver:
            stream = await offered(scheduler, master)
            task = command_task("t1", "true")
            driver.launch(scheduler.offered[0], [task], operations=[reserve("db", cpus=1)])
            await stream.next(Call.ACCEPT)
            stream.end()
            stream = await subscribe(master)
            stream.update(an_update("t1", TaskState.UNKNOWN))
            await scheduler.hears("t1 unknown")

    run(story())


def test_a_killed_task_is_not_launched_again() -> None:
    async def story() -> None:
        async with FakeMaster() as master, driver_of(scheduler := Recorder(), master) as driver:
            stream = await offered(scheduler, master)
            pair = [command_task(task, "true") for task in ("t1", "t2")]
            driver.launch(scheduler.offered[0], pair, group="pair")
            await lose_leader(scheduler, master, stream)
            waiting = [command_task(task, "true") for task in ("t3", "t4")]
            driver.launch(scheduler.offered[0], waiting)
            driver.kill("t1")
            driver.kill("t3")
            master.leads = True
            stream = await subscribe(master)
            assert launched_by(await stream.next(Call.ACCEPT)) == ["t4"]
            stream.update(an_update("t1", TaskState.UNKNOWN))
            await scheduler.hears("t1 killed", "t2 killed", "t3 killed")
            driver.revive()
            assert (await stream.next_of_all()).type == Call.REVIVE, "and not another launch"
            assert driver.open_tasks == ("t4",)

    run(story())
