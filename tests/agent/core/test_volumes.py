"""Every state of the disk with both orders."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import a_job, order_for
from tests.harness.agent.one_agent import on_disk, said, welcomed_agent
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import RunTasks
from trimast.agent.core.volumes import Step, plan
from trimast.model.agent import HeldVolume, VolumeRecord
from trimast.model.jobs.process_options import ProcessOptions, VolumeMount

VOLUME = HeldVolume("db", "files", 7)


@pytest.mark.parametrize(
    ("made_fence", "has_files", "kept", "doomed"),
    [
        (None, None, Step.MAKE, Step.FORGET),
        (None, False, Step.MAKE, Step.FORGET),
        (None, True, Step.MAKE_ANEW, Step.FORGET),
        (7, None, Step.MISS, Step.REMOVE),
        (7, False, Step.KEEP, Step.REMOVE),
        (7, True, Step.KEEP, Step.REMOVE),
        (8, None, Step.MAKE_ANEW, Step.FORGET),
        (8, False, Step.MAKE_ANEW, Step.FORGET),
        (8, True, Step.MAKE_ANEW, Step.FORGET),
    ],
)
def test_only_the_volume_of_the_order_is_touched(
    made_fence: int | None, has_files: bool | None, kept: Step, doomed: Step
) -> None:
    assert plan(VolumeRecord(VOLUME), made_fence, has_files) is kept
    assert plan(VolumeRecord(VOLUME, is_doomed=True), made_fence, has_files) is doomed


def test_a_named_volume_is_not_given_to_a_second_live_task() -> None:
    agent = welcomed_agent()
    options = ProcessOptions(mounts=(VolumeMount("data", "db+0+7+ann"),))
    first, second = (replace(order_for(a_job(name=name)), options=options) for name in "ab")
    said(agent, RunTasks((first, second)))
    started = [effect.key for effect in on_disk(agent) if isinstance(effect, StartProcess)]
    assert started == [first.key]
