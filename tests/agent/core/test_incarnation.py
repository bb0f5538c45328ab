"""An agent assumes nothing about the tasks that an earlier incarnation has accepted."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import KEY, a_job, order_for
from tests.harness.agent.one_agent import (
    INFO,
    LINK,
    RULES,
    CountedStamps,
    feed,
    last_report,
    of_type,
    on_disk,
    said,
    started,
    welcomed_agent,
)
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import CheckResults, UploadResults
from trimast.agent.core.incarnation import next_incarnation
from trimast.agent.core.recovery import recover
from trimast.agent.core.shutdown import COPY_EXIT_CODE
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent import ANCESTORS_MAX, Incarnation
from trimast.model.agent_link import (
    AgentRejected,
    Hello,
    LinkId,
    Ping,
    Pong,
    StopAnnounced,
    VerifyResults,
)
from trimast.model.ids import JobName
from trimast.model.jobs.results import ResultPlan
from trimast.model.task_lifecycle import TaskState

LAUNCHER_DIED = ev.ProcessVanished(KEY, 7, ev.VanishReason.LAUNCHER_DIED)


def with_accepted_task() -> Agent:
    agent = welcomed_agent()
    agent.state.incarnation = Incarnation("first")
    order = replace(order_for(a_job()), results=ResultPlan((), "s3://bucket", "prefix"))
    said(agent, ev.RunTasks((order,)))
    on_disk(agent)
    return agent


def restarted_as(incarnation: str) -> Agent:
    """Return an agent that looks for the process of its task. The boot id has not changed."""
    records = records_of(with_accepted_task().state)
    state, _ = recover(records, RULES, INFO, Incarnation(incarnation))
    return Agent(state, CountedStamps(100))


def test_only_the_newest_ancestors_are_remembered() -> None:
    stored = next_incarnation(None, "boot 0", machine="m", new_id="0")
    for boot in range(1, ANCESTORS_MAX + 2):
        stored = next_incarnation(stored, f"boot {boot}", machine="m", new_id=str(boot))
    assert stored.incarnation.ancestors == tuple(map(str, range(ANCESTORS_MAX, 0, -1)))


@pytest.mark.parametrize(
    ("incarnation", "event", "state"),
    [
        ("first", ev.ProcessMissing(KEY, 7), TaskState.DROPPED),
        ("second", ev.ProcessMissing(KEY, 7), TaskState.LOST),
        ("first", LAUNCHER_DIED, TaskState.FAILED),
        ("second", LAUNCHER_DIED, TaskState.LOST),
    ],
)
def test_an_inherited_task_without_a_process_is_lost(
    incarnation: str, event: ev.AgentEvent, state: TaskState
) -> None:
    agent = restarted_as(incarnation)
    feed(agent, event)
    assert last_report(agent, KEY).state is state


@pytest.mark.parametrize("exit_code", [0, 3])
def test_an_inherited_exit_is_lost_and_not_uploaded(exit_code: int) -> None:
    agent = restarted_as("second")
    effects = feed(agent, started(KEY), ev.ProcessExited(KEY, 7, exit_code, None))
    assert not of_type(effects, UploadResults)
    assert last_report(agent, KEY).state is TaskState.LOST


@pytest.mark.parametrize(("incarnation", "is_killed"), [("first", True), ("second", False)])
def test_a_refused_copy_exits_and_kills_only_its_own_tasks(
    incarnation: str, is_killed: bool
) -> None:
    agent = restarted_as(incarnation)
    feed(agent, started(KEY), ev.LinkOpened(LINK))
    effects = said(agent, AgentRejected("a copy", is_copy=True))
    assert not of_type(effects, StopAnnounced)
    assert agent.state.stopping is not None
    assert agent.state.stopping.exit_code == COPY_EXIT_CODE
    assert (agent.state.tasks[KEY].kill is not None) is is_killed


@pytest.mark.parametrize("was_stopping", [False, True])
def test_a_refused_copy_does_not_claim_the_id_again_while_it_stops(was_stopping: bool) -> None:
    agent = restarted_as("first")
    feed(agent, started(KEY), ev.LinkOpened(LINK))
    if was_stopping:
        feed(agent, ev.StopRequested(end_tasks=True))
    said(agent, AgentRejected("a copy", is_copy=True))
    effects = feed(agent, ev.LinkOpened(LinkId(LINK + 1)))
    assert not of_type(effects, Hello)
    assert agent.state.link is None


def test_an_agent_names_its_incarnation_and_repeats_a_probe_before_its_welcome() -> None:
    agent = restarted_as("second")
    [hello] = feed(agent, ev.LinkOpened(LINK))
    assert isinstance(hello, Hello)
    assert hello.incarnation.id == "second"
    assert Pong(LINK, probe=9) in said(agent, Ping(probe=9))


def test_a_question_about_results_is_passed_on_with_its_link() -> None:
    question = VerifyResults(JobName("j"), 1, ())
    assert said(welcomed_agent(), question) == [CheckResults(LINK, question)]
