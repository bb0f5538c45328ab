"""The task of a job is stopped as the job asks, and its terminal report names the remedy."""

from signal import SIGUSR1
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import KEY, agent_running
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import KillProcess, TerminateProcess
from trimast.agent.core.events import DeadlinePassed, MemoryExceeded, ProcessExited, StopRequested
from trimast.model.status_update import RunSummary, StatusReason, StatusUpdate
from trimast.model.task_lifecycle import TaskState

EXIT = ProcessExited(KEY, 7, 0, None, summary=RunSummary(1, 2, 3, "line"))


def report_after(agent: Agent, event: ProcessExited, now_ms: int = 0) -> StatusUpdate:
    agent.handle(event, now_ms)
    return agent.state.tasks[KEY].stream.unacknowledged[-1]


@pytest.mark.parametrize(
    ("fields", "limit_mib", "words"),
    [
        ({"memory": 200}, 200, "its limit of 200 MiB (its peak was 200 MiB); allow more, as in"),
        ({"memory": 200}, 200, "--memory 512"),
        ({"memory_limit": 200}, 200, "--memory-limit 512"),
        ({}, 200, "the agent's default limit of 200 MiB"),
        ({}, None, "the machine had none left and killed the task; its peak was 200 MiB, with no"),
        ({"memory": 900}, 900, "its peak was 200 MiB, with a limit of 900 MiB"),
    ],
)
def test_a_kill_for_memory_fails_a_task_that_exits_with_0(
    fields: dict[str, Any], limit_mib: int | None, words: str
) -> None:
    memory = MemoryExceeded(limit_mib and limit_mib << 20, 0, 200 << 20)
    update = report_after(agent_running(**fields), replace(EXIT, memory=memory))
    assert update.state is TaskState.FAILED
    assert update.reason is StatusReason.CONTAINER_LIMITATION_MEMORY
    assert update.summary == EXIT.summary
    assert words in update.message


def test_the_time_limit_sends_the_kill_signal_and_fails_a_task_that_exits_with_0() -> None:
    agent = agent_running(time_limit="2s", kill_signal="USR1")
    assert TerminateProcess(KEY, 7, False, SIGUSR1, True) in agent.handle(DeadlinePassed(), 2_000)
    assert KillProcess(KEY, 7) not in agent.handle(DeadlinePassed(), 31_999)
    update = report_after(agent, EXIT, 31_999)
    assert update.reason is StatusReason.MAX_COMPLETION_TIME_REACHED
    assert update.message.endswith("of 2s; raise its time limit, as in --time-limit 4s")


def test_a_stopping_agent_allows_at_most_60_seconds() -> None:
    agent = agent_running(kill_grace="1h")
    agent.handle(StopRequested(end_tasks=True), 0)
    assert KillProcess(KEY, 7) not in agent.handle(DeadlinePassed(), 59_999)
    assert KillProcess(KEY, 7) in agent.handle(DeadlinePassed(), 60_000)
    assert report_after(agent, EXIT, 30_000).state is TaskState.LOST
