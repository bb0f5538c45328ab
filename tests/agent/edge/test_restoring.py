"""The state of a restarted agent, from its journal and the notes about failures."""

from pathlib import Path

import pytest

from agent.checkpoints.records import (
    AgentConfigured,
    AgentRegistered,
    Record,
    TaskAccepted,
    records_to_bytes,
)
from agent.codecs.journal_format import frame
from agent.config import AgentConfig
from agent.edge.restoring import Reconfigured, restore
from agent.edge.work_dir import WorkDir, open_work_dir
from agent.effects import FindProcess
from tests.agent.one_agent import AGENT, KEY, OTHER, CountedStamps, of_type
from trimast.model.ids import LaunchId
from trimast.model.task_lifecycle import TaskState


@pytest.fixture
def work_dir(tmp_path: Path) -> WorkDir:
    """Of an agent with 1,000 cores and two tasks."""
    work_dir = open_work_dir(tmp_path)
    records: list[Record] = [
        AgentRegistered(AGENT),
        AgentConfigured("cpus:1000", ()),
        TaskAccepted(KEY, 7),
        TaskAccepted(OTHER, 8),
    ]
    work_dir.journal.write_bytes(frame(records_to_bytes(records)))
    return work_dir


def test_a_task_at_which_the_agent_has_failed_is_not_looked_for(work_dir: WorkDir) -> None:
    config = AgentConfig(masters=("m:1",), work_dir=work_dir.path, resources="cpus:1000")
    state, effects = restore(config, work_dir, [LaunchId(KEY, 7)], CountedStamps())
    assert state.tasks[KEY].state is TaskState.ERROR
    assert of_type(effects, FindProcess) == [FindProcess(AGENT, OTHER, 8)]


def test_resources_may_not_shrink_while_tasks_run(work_dir: WorkDir) -> None:
    config = AgentConfig(
        masters=("m:1",), work_dir=work_dir.path, resources="cpus:1", reconfiguration="additive"
    )
    with pytest.raises(Reconfigured, match=r"cpus:1000 and are now cpus:1\b"):
        restore(config, work_dir, [], CountedStamps())
