"""The driver with one leader: callbacks, acknowledgements, and its end."""

import asyncio

import pytest

from tests.harness.clients.fake_master import FRAMEWORK, FakeMaster, an_update, run, uuid
from tests.harness.clients.recorder import Recorder, driver_of, launch_one, subscribe, wait_in
from trimast.framework import (
    DriverSettings,
    FrameworkRefused,
    SchedulerDriver,
    StatusReason,
    StatusUpdate,
    TaskState,
    command_task,
)
from trimast.net.grpc.leader_finder import NoLeader
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call


def test_the_leader_is_found_through_any_master() -> None:
    async def story() -> None:
        async with FakeMaster("m1") as leader, FakeMaster("m2", leads=False) as follower:
            follower.peers = [leader]
            scheduler = Recorder()
            async with driver_of(scheduler, follower):
                call = await (await leader.stream()).next_of_all()
        info = call.subscribe.framework_info
        assert call.type == Call.SUBSCRIBE
        assert info.name == "test"
        assert info.failover_timeout == 600
        assert call.framework_id.value == info.id.value != ""

    run(story())


def test_a_repeated_update_is_reported_once_and_acknowledged_again() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                await launch_one(driver, scheduler, stream)
                for _ in range(2):
                    stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
                first = await stream.next(Call.ACKNOWLEDGE)
                second = await stream.next(Call.ACKNOWLEDGE)
        assert first == second
        assert first.acknowledge.uuid == uuid(1)
        assert scheduler.told.count("t1 running") == 1

    run(story())


def test_calls_of_one_iteration_are_sent_together_and_in_order() -> None:
    async def story() -> None:
        async with FakeMaster() as master, driver_of(Recorder(), master) as driver:
            stream = await subscribe(master)
            for number in range(50):
                driver.kill(f"t{number}")
            killed = [(await stream.next(Call.KILL)).kill.task_id.value for _ in range(50)]
        assert killed == [f"t{number}" for number in range(50)]
        assert max(stream.calls_together) >= 49

    run(story())


def test_an_update_is_acknowledged_only_after_the_callback() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            scheduler.on_update = lambda driver, _update: driver.suppress()
            async with driver_of(scheduler, master):
                stream = await subscribe(master)
                stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
                kinds = [(await stream.next_of_all()).type for _ in range(2)]
        assert kinds == [Call.SUPPRESS, Call.ACKNOWLEDGE]

    run(story())


def test_with_explicit_acknowledgements_the_driver_sends_none() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler, updates = Recorder(), list[StatusUpdate]()
            scheduler.on_update = lambda _driver, update: updates.append(update)
            async with driver_of(scheduler, master, acknowledge=False) as driver:
                stream = await subscribe(master)
                for number in (1, 1, 2):
                    stream.update(an_update("t1", TaskState.RUNNING, uuid(number)))
                await scheduler.hears("t1 running", "t1 running")
                driver.acknowledge(updates[0])
                stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
                calls = [await stream.next(Call.ACKNOWLEDGE) for _ in range(2)]
        assert [call.acknowledge.uuid for call in calls] == [uuid(1), uuid(1)]
        assert len(updates) == 2

    run(story())


def test_a_refusal_stops_the_driver_with_the_reason_of_the_master() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            running = asyncio.create_task(driver_of(scheduler, master).run())
            stream = await master.stream()
            stream.refuse("Framework has been removed")
            with pytest.raises(FrameworkRefused, match="Framework has been removed"):
                await running
        assert scheduler.told == ["error Framework has been removed"]

    run(story())


def test_without_a_leader_the_driver_stops_after_its_timeout() -> None:
    async def story() -> None:
        async with FakeMaster(leads=False) as master:
            settings = DriverSettings(leader_timeout_ms=50)
            driver = SchedulerDriver(Recorder(), "test", master.address, settings=settings)
            with pytest.raises(NoLeader, match="no master leads"):
                await driver.run()

    run(story())


def test_an_exception_in_a_callback_stops_the_driver() -> None:
    def fail(_driver: SchedulerDriver, _update: StatusUpdate) -> None:
        raise LookupError("mine")

    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            scheduler.on_update = fail
            running = asyncio.create_task(wait_in(driver_of(scheduler, master)))
            stream = await subscribe(master)
            stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
            with pytest.raises(LookupError, match="mine"):
                await running

    run(story())


def test_a_stopped_framework_is_torn_down_on_its_stream() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            driver = driver_of(scheduler := Recorder(), master)
            running = asyncio.create_task(driver.run())
            stream = await subscribe(master)
            await scheduler.hears(f"subscribed {FRAMEWORK}")
            driver.stop()
            await stream.next(Call.TEARDOWN)
            await running
            assert master.cluster.torn_down == []

    run(story())


def test_a_framework_that_stops_for_a_failover_is_not_torn_down() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            async with driver_of(scheduler := Recorder(), master) as driver:
                stream = await subscribe(master)
                await launch_one(driver, scheduler, stream)
                stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
                await scheduler.hears("t1 running")
                driver.stop(failover=True)
            await stream.closed.wait()
            assert (await stream.next_of_all()).type == Call.ACKNOWLEDGE
            assert master.cluster.torn_down == []

    run(story())


def test_a_task_that_a_master_refuses_terminates() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                await launch_one(driver, scheduler, stream)
                stream.update(an_update("t1", TaskState.ERROR, reason=StatusReason.TASK_INVALID))
                await scheduler.hears("t1 error")
        assert driver.open_tasks == ()

    run(story())


def test_a_text_that_is_not_utf8_changes_nothing() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                stream.offer("o1")
                await scheduler.hears("offer o1")
                with pytest.raises(ValueError, match="surrogates not allowed"):
                    driver.launch(scheduler.offered, [command_task("t1", "cat caf\udce9.txt")])
                for call in (driver.kill, lambda task_id: driver.reconcile([task_id])):
                    with pytest.raises(ValueError, match="surrogates not allowed"):
                        call("\udce9")
                assert driver.open_tasks == ()
                driver.launch(scheduler.offered, [command_task("t1", "cat caf?.txt")])
                assert (await stream.next(Call.ACCEPT)).accept.offer_ids[0].value == "o1"

    run(story())
