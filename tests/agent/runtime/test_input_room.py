"""Input that does not fit returns to the queue, and fails at its third try."""

import asyncio

import pytest

from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.sandbox.fetcher.settings import FetchFailed, NoSpace, Unavailable
from trimast.model.ids import JOBS, JobName, LaunchId, TaskKey
from trimast.model.jobs.info import task_id_of


def launch_of(number: int, attempt: int) -> LaunchId:
    return LaunchId(TaskKey(JOBS, task_id_of(JobName("job"), number, attempt)), attempt)


async def overflow() -> None:
    raise NoSpace("No space left on device")


def test_each_instance_fails_at_its_third_try() -> None:
    room = InputRoom()
    errors = []
    for number, attempt in ((0, 0), (1, 0), (0, 1), (0, 2)):
        with pytest.raises(FetchFailed, match="do not fit") as raised:
            asyncio.run(room.provide(overflow, launch_of(number, attempt)))
        errors.append(raised.type)
    assert errors == [Unavailable, Unavailable, Unavailable, FetchFailed]


def test_an_interrupted_step_has_run_out_of_room() -> None:
    room = InputRoom()

    async def fill() -> None:
        assert room.interrupt(launch_of(0, 0))
        await asyncio.Event().wait()

    with pytest.raises(Unavailable):
        asyncio.run(room.provide(fill, launch_of(0, 0)))
    assert not room.interrupt(launch_of(0, 0))
