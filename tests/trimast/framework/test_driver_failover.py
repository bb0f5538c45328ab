"""The driver during a failover: reconciliation, invalid offers, and callbacks."""

from tests.harness.clients.fake_master import FRAMEWORK, FakeMaster, an_update, offer_ids, run, uuid
from tests.harness.clients.recorder import Recorder, driver_of, launch_one, subscribe
from trimast.framework import SchedulerDriver, TaskState
from trimast.mesos.codecs.statuses import task_state_from_number
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call


def test_a_framework_reconnects_with_its_id() -> None:
    async def story() -> None:
        async with FakeMaster("m1") as one, FakeMaster("m2", leads=False) as two:
            one.peers, two.peers = [two], [one]
            scheduler = Recorder()
            async with driver_of(scheduler, one, two):
                stream = await subscribe(one)
                await scheduler.hears(f"subscribed {FRAMEWORK}")
                one.leads, two.leads, two.epoch = False, True, 2
                stream.end()
                again = await two.stream()
                call = await again.next(Call.SUBSCRIBE)
                again.subscribed()
                await scheduler.hears("disconnected", "resubscribed")
        assert call.subscribe.framework_info.id.value == FRAMEWORK
        assert scheduler.told == [f"subscribed {FRAMEWORK}", "disconnected", "resubscribed"]

    run(story())


def test_offers_of_a_lost_leader_are_rescinded() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                stream.offer("o1", "o2", "o3")
                await scheduler.hears("offer o1", "offer o2", "offer o3")
                stream.rescind("o1")
                driver.decline(scheduler.offered[1])
                declined = await stream.next(Call.DECLINE)
                stream.end()
                await scheduler.hears("disconnected")
        assert offer_ids(declined) == ["o2"]
        assert scheduler.told[4:] == ["rescinded o1", "rescinded o3", "disconnected"]

    run(story())


def test_after_a_failover_open_tasks_are_reconciled_until_each_is_answered() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                for task in ("t1", "t2", "t3"):
                    await launch_one(driver, scheduler, stream, task)
                stream.update(an_update("t3", TaskState.FINISHED, uuid(1)))
                await scheduler.hears("t3 finished")
                stream.end()
                stream = await subscribe(master)
                first = await stream.next(Call.RECONCILE)
                stream.update(an_update("t1", TaskState.RUNNING))
                await scheduler.hears("t1 running")
                second = first
                while len(second.reconcile.tasks) == 2:
                    second = await stream.next(Call.RECONCILE)
                stream.update(an_update("t2", TaskState.FAILED))
                await scheduler.hears("t2 failed")
        assert [task.task_id.value for task in first.reconcile.tasks] == ["t1", "t2"]
        # If the request named the agent, the response for an uncommitted launch would be GONE,
        # as if the task might have run.
        assert not any(task.HasField("agent_id") for task in first.reconcile.tasks)
        assert [task.task_id.value for task in second.reconcile.tasks] == ["t2"]
        assert driver.open_tasks == ("t1",)

    run(story())


def test_after_a_failover_only_changed_states_are_requested() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                for task in ("t1", "t2", "t3"):
                    await launch_one(driver, scheduler, stream, task)
                stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
                await scheduler.hears("t1 running")
                stream.end()
                stream = await subscribe(master)
                checks = [await stream.checks.get(), await stream.checks.get()]
                stream.update(an_update("t3", TaskState.FAILED))
                for check in checks:
                    stream.confirm(check.number)
                await scheduler.hears("t3 failed")
                stream.update(an_update("t2", TaskState.RUNNING, uuid(2)))
                await scheduler.hears("t2 running")
                assert driver._tasks.unanswered() == []
        believed = {task_state_from_number(c.state): list(c.task_ids) for c in checks}
        assert believed == {TaskState.RUNNING: ["t1"], TaskState.STAGING: ["t2", "t3"]}
        assert scheduler.told.count("t1 running") == 1

    run(story())


def test_a_task_launched_again_under_its_id_is_not_terminated_by_a_late_response() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                await launch_one(driver, scheduler, stream)
                stream.update(an_update("t1", TaskState.RUNNING, uuid(1)))
                await scheduler.hears("t1 running")
                stream.end()
                stream = await subscribe(master)
                stream.update(an_update("t1", TaskState.UNKNOWN))
                await scheduler.hears("t1 unknown")
                await launch_one(driver, scheduler, stream)
                stream.update(an_update("t1", TaskState.UNKNOWN))
                stream.update(an_update("t1", TaskState.RUNNING, uuid(2)))
                await scheduler.hears("t1 running", "t1 running")
        assert scheduler.told.count("t1 unknown") == 1
        assert driver.open_tasks == ("t1",)

    run(story())


def test_a_kill_is_repeated_at_the_next_leader_until_the_task_has_finished() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                await launch_one(driver, scheduler, stream)
                stream.end()
                await scheduler.hears("disconnected")
                driver.kill("t1", grace_ms=500)
                stream = await subscribe(master)
                kill = await stream.next(Call.KILL)
                stream.update(an_update("t1", TaskState.KILLED, uuid(1)))
                await stream.next(Call.ACKNOWLEDGE)
                scheduler.told.clear()
                stream.end()
                stream = await subscribe(master)
                await scheduler.hears("resubscribed")
                driver.revive()
                after = await stream.next_of_all()
                # The stream may close while the call is sent.
                while after.type == Call.ACKNOWLEDGE:
                    after = await stream.next_of_all()
        assert kill.kill.task_id.value == "t1"
        assert kill.kill.kill_policy.grace_period.nanoseconds == 500_000_000
        assert after.type == Call.REVIVE

    run(story())


def test_suppression_continues_after_a_failover() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                await scheduler.hears(f"subscribed {FRAMEWORK}")
                driver.suppress()
                await stream.next(Call.SUPPRESS)
                stream.end()
                call = await (await master.stream()).next(Call.SUBSCRIBE)
        assert list(call.subscribe.suppressed_roles) == ["*"]

    run(story())


def test_a_frozen_leader_is_left_when_another_one_leads() -> None:
    async def story() -> None:
        async with FakeMaster("m1") as frozen, FakeMaster("m2", leads=False) as next_one:
            frozen.peers, next_one.peers = [next_one], [frozen]
            scheduler = Recorder()
            async with driver_of(scheduler, frozen):
                stream = await frozen.stream()
                stream.subscribed(heartbeat_s=0.05)
                next_one.leads, next_one.epoch = True, 2
                again = await next_one.stream()
                again.subscribed()
                await scheduler.hears("resubscribed")

    run(story())


def test_an_unresponsive_leader_is_left() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master):
                unresponsive = await master.stream()
                unresponsive.subscribed(heartbeat_s=0.01)
                again = await subscribe(master)
                await scheduler.hears("resubscribed")
                assert unresponsive.closed.is_set() or again is not unresponsive

    run(story())


def test_a_framework_that_lost_its_leader_is_torn_down_by_the_next_one() -> None:
    async def story() -> None:
        async with FakeMaster("m1") as one, FakeMaster("m2", leads=False) as two:
            one.peers, two.peers = [two], [one]
            async with driver_of(scheduler := Recorder(), one) as driver:
                stream = await subscribe(one)
                await scheduler.hears(f"subscribed {FRAMEWORK}")
                one.leads, two.leads, two.epoch = False, True, 2
                stream.end()
                await scheduler.hears("disconnected")
                driver.stop()
            assert two.cluster.torn_down == [FRAMEWORK]

    run(story())


def test_a_new_instance_reconciles_all_tasks() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            driver = SchedulerDriver(scheduler, "test", master.address, framework_id=FRAMEWORK)
            async with driver:
                stream = await subscribe(master)
                asked = await stream.next(Call.RECONCILE)
                stream.update(an_update("old", TaskState.RUNNING))
                await scheduler.hears("old running")
                assert driver.open_tasks == ("old",)
        assert list(asked.reconcile.tasks) == []

    run(story())


def test_reconciliation_of_all_tasks_is_repeated_if_the_leader_fails() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                driver.reconcile()
                assert not (await stream.next(Call.RECONCILE)).reconcile.tasks
                stream.end()
                stream = await subscribe(master)
                assert not (await stream.next(Call.RECONCILE)).reconcile.tasks
                stream.confirm((await stream.checks.get()).number)
                stream.offer("o1")
                await scheduler.hears("offer o1")
                assert not driver._state.asks_for_all

    run(story())
