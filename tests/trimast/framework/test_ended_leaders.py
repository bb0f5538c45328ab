"""A framework does not repeat calls for ever if leaders may end because of them."""

import grpc
import pytest

from tests.trimast.framework.fake_master import FakeMaster, run
from tests.trimast.framework.recorder import Recorder, driver_of, subscribe
from trimast.edge.leader_finder import LeaderAddress
from trimast.framework import FrameworkRefused
from trimast.framework.ended_leaders import LEADER_CRASHES_MAX, LeaderCrashDetector
from trimast.model.ids import MasterId

ENDED = grpc.StatusCode.UNAVAILABLE, "Socket closed"


def test_leaders_that_end_at_once_end_the_framework_after_some() -> None:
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
