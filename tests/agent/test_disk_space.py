"""While the disk is nearly full, new tasks are dropped, and running tasks are not affected."""

from agent.checkpoints.records import StatusReported
from agent.effects import StartProcess
from agent.events import DiskSpaceChanged, LinkClosed, LinkOpened, ProcessExited
from tests.agent.one_agent import (
    AGENT,
    EPOCH,
    FINISHED,
    KEY,
    LINK,
    OTHER,
    accepted,
    agent_with_running_task,
    of_type,
    on_disk,
    records_in,
    report,
    run_order,
    said,
    welcomed_agent,
)
from trimast.model.agent_link import DiskSpace, Hello, LinkId, StatusReports
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import TaskState

SHORT = DiskSpaceChanged("its disk is nearly full")
ENOUGH = DiskSpaceChanged("")
DROPPED = report(
    1,
    TaskState.DROPPED,
    source=StatusSource.AGENT,
    reason=StatusReason.CONTAINER_LAUNCH_FAILED,
    message="The agent accepts no new tasks: its disk is nearly full",
)


def test_the_master_is_informed_of_a_shortage_and_its_end() -> None:
    agent = welcomed_agent()
    assert agent.handle(SHORT, 0) == [DiskSpace(LINK, is_short=True)]
    assert agent.handle(ENOUGH, 0) == [DiskSpace(LINK, is_short=False)]


def test_the_next_hello_contains_the_shortage() -> None:
    agent = welcomed_agent()
    agent.handle(LinkClosed(LINK, "gone"), 0)
    assert agent.handle(SHORT, 0) == []
    [hello] = agent.handle(LinkOpened(LinkId(2)), 0)
    assert isinstance(hello, Hello)
    assert (hello.agent_id, hello.epoch_seen, hello.is_short_of_space) == (AGENT, EPOCH, True)


def test_a_launch_is_dropped_and_never_started() -> None:
    agent = welcomed_agent()
    agent.handle(SHORT, 0)
    assert records_in(said(agent, run_order())) == [accepted(), StatusReported(DROPPED)]
    assert on_disk(agent) == [StatusReports(LINK, (DROPPED,))]
    agent.handle(ENOUGH, 0)
    said(agent, run_order())
    assert of_type(on_disk(agent), StartProcess) == []


def test_running_tasks_are_reported_as_usual() -> None:
    agent = agent_with_running_task()
    agent.handle(SHORT, 0)
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert on_disk(agent) == [StatusReports(LINK, (FINISHED,))]


def test_tasks_are_accepted_again_after_a_shortage() -> None:
    agent = welcomed_agent()
    agent.handle(SHORT, 0)
    said(agent, run_order())
    agent.handle(ENOUGH, 0)
    said(agent, run_order(OTHER, 8))
    [start] = of_type(on_disk(agent), StartProcess)
    assert isinstance(start, StartProcess)
    assert start.key == OTHER
