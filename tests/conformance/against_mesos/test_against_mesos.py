"""Responses, events and errors are those of a real Mesos 1.11.0."""

import asyncio
import os
import signal
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from tests.conformance.against_mesos import last_story, real_mesos, story, third_story
from tests.conformance.against_mesos.comparison import Difference, compare, rows_on_purpose, sums
from tests.conformance.against_mesos.side import Side
from tests.conformance.against_mesos.task_settings import try_settings
from tests.harness.cluster.local_cluster import stop_cluster
from trimast.local.lifecycle import bring_up
from trimast.local.startup import SETTINGS_NAME

SETTINGS: Final = f"""
[master]
agent_ping_ms = 1000
agent_timeout_ms = 8000
[agent]
attributes = "{real_mesos.ATTRIBUTES}"
executor_idle_ms = 3000
"""
Story = Callable[[Side, Path], None]
STORIES: Final[tuple[Story, ...]] = (story.tell, try_settings, third_story.tell, last_story.tell)
"""Each begins with new clusters."""


def heard(tell: Story, side: Side, directory: Path) -> Side:
    """Run the story, and return the side with all its responses."""
    directory.mkdir()
    with closing(side):
        tell(side, directory)
    return side


def differences_in(tell: Story, directory: Path) -> list[Difference]:
    local = directory / "cluster"
    local.mkdir(parents=True)
    with real_mesos.running(story.RESOURCES, directory / "mesos.log") as peer:
        mesos = heard(tell, Side(peer.address, peer.address, peer.kill_agent), directory / "mesos")
    (local / SETTINGS_NAME).write_text(SETTINGS)
    cluster = asyncio.run(bring_up(local, masters=1, agents=1, resources=story.RESOURCES))
    try:
        [master], [agent] = cluster.masters, cluster.agents
        assert agent.process is not None
        kill_agent = partial(os.kill, agent.process.pid, signal.SIGKILL)
        trimast = heard(tell, Side(master.http, agent.http, kill_agent), directory / "trimast")
    finally:
        stop_cluster(local)
    return compare(mesos, trimast)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_trimast_responds_like_a_real_mesos(tmp_path: Path) -> None:
    if missing := real_mesos.find_missing():
        pytest.skip(missing)
    real_mesos.install()
    found = [
        each
        for number, tell in enumerate(STORIES)
        for each in differences_in(tell, tmp_path / str(number))
    ]
    on_purpose = rows_on_purpose()
    faults = [each for each in found if not any(row.covers(each) for row in on_purpose)]
    report = "\n".join([*sums(faults), "", *(f"{step}  {text}" for step, text in faults)])
    assert not faults, report
    unused = [row for row in on_purpose if not any(row.covers(each) for each in found)]
    assert unused == [], "there is no such difference any more"
