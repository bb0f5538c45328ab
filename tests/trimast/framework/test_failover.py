from random import Random

import grpc
import pytest

from tests.harness.clients.fake_master import FakeMaster, run
from tests.harness.clients.recorder import Recorder, driver_of, subscribe
from trimast.framework import DriverSettings, FrameworkRefused, Scheduler, SchedulerDriver
from trimast.framework.failover import LEADER_CRASHES_MAX, LeaderCrashDetector, search_leader
from trimast.model.ids import MasterId
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder
from trimast.process.clock import monotonic_ms

SOON = DriverSettings(leader_missing_ms=500)
"""The timeout is long enough for the response of a master on a busy machine."""


def test_a_long_search_is_reported_once_and_goes_on() -> None:
    reports: list[str] = []

    async def story() -> None:
        async with FakeMaster(leads=False) as master:

            def report(why: str) -> None:
                reports.append(why)
                master.leads = True

            finder = LeaderFinder([master.address], random=Random(1))
            try:
                leader = await search_leader(finder, SOON, monotonic_ms(), 0, report)
            finally:
                await finder.close()
        assert leader.grpc == master.address
        [why] = reports
        assert why.startswith(f"no master leads: {master.address} ")

    run(story())


def test_a_framework_logs_why_it_has_no_leader_unless_it_handles_that_itself(
    caplog: pytest.LogCaptureFixture,
) -> None:
    class Patient(Scheduler):
        def not_subscribed(self, driver: SchedulerDriver, reason: str) -> None:
            super().not_subscribed(driver, reason)
            driver.stop()

    async def story() -> None:
        async with FakeMaster(leads=False) as master:
            await SchedulerDriver(Patient(), "test", master.address, settings=SOON).run()

    run(story())
    # gRPC logs, too, if the port closes while it is asked.
    [line] = (entry.message for entry in caplog.records if entry.name.startswith("trimast."))
    assert line.startswith("not subscribed, trying again: no master leads: 127.0.0.1:")


ENDED = grpc.StatusCode.UNAVAILABLE, "Socket closed"


def test_a_framework_gives_up_after_several_leaders_crash_at_once() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.ends_with = ENDED
            with pytest.raises(
                FrameworkRefused, match=r"5 leaders failed as soon as they received"
            ):
                await driver_of(Recorder(), master).run()
            assert master.epoch == 1 + LEADER_CRASHES_MAX

    run(story())


def test_a_leader_that_has_handled_the_calls_is_proof_that_they_are_harmless() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            scheduler = Recorder()
            async with driver_of(scheduler, master) as driver:
                stream = await subscribe(master)
                stream.offer("o1")
                await scheduler.hears("offer o1")
                live = driver._state.live
                assert live is not None
                had_settled = live.has_settled
                stream.confirm((await stream.checks.get()).number)
                stream.offer("o2")
                await scheduler.hears("offer o2")
                assert (had_settled, live.has_settled) == (False, True)
                live.close()
                ended = LeaderCrashDetector()
                ended._ids = {1: "m1", 2: "m2"}
                ended.record(LeaderAddress(MasterId("m3"), "", "", epoch=3), live)
                assert ended.count == 0

    run(story())


def test_an_internal_error_of_the_leader_is_not_followed_by_the_same_calls() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            why = "this request caused an internal error of m1, and nothing was done"
            master.ends_with = grpc.StatusCode.INTERNAL, why
            with pytest.raises(FrameworkRefused, match=why):
                await driver_of(Recorder(), master).run()
            assert master.epoch == 2

    run(story())
