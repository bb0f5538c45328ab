"""An agent with one task, and short functions for its events."""

from collections.abc import Iterable
from dataclasses import dataclass

from msgspec.structs import replace

from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import AgentEffect, WriteRecords
from trimast.agent.core.records import Record, TaskAccepted
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentRules
from trimast.agent.core.tasks.task import TaskMetadata
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent import AgentInfo
from trimast.model.agent_link import LinkId, RunTask, Welcome
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerStatus
from trimast.model.ids import AgentId, FrameworkId, MasterId, TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState

AGENT = AgentId("agent-1")
MASTER = MasterId("m-1")
FRAMEWORK = FrameworkId("f")
KEY = TaskKey(FRAMEWORK, TaskId("t"))
OTHER = TaskKey(FRAMEWORK, TaskId("u"))
INFO = AgentInfo("host", 5051, Resources.of({"cpus": 4000}), boot_id="boot-1", version="1")
RULES = AgentRules()
ADDRESS = "10.0.0.1"
EPOCH = 3
LINK = LinkId(1)
WALL_MS = 1_000
MASTER_TIMEOUT_MS = 10_000


@dataclass(slots=True)
class CountedStamps:
    """Predictable stamps, which number the uuids of reports from 1."""

    made: int = 0

    def report_uuid(self) -> bytes:
        self.made += 1
        return uuid(self.made)

    def token(self) -> str:
        return "token"

    def wall_ms(self) -> int:
        return WALL_MS


def uuid(number: int) -> bytes:
    return number.to_bytes(16, "big")


def new_agent(rules: AgentRules = RULES) -> Agent:
    stamps = CountedStamps()
    state, _ = recover([], rules, INFO)
    state.address = ADDRESS
    return Agent(state, stamps)


def welcome(send_inventory: bool = False, agent_id: AgentId = AGENT) -> Welcome:
    return Welcome(agent_id, MASTER, MASTER_TIMEOUT_MS, send_inventory)


def welcomed_agent(rules: AgentRules = RULES) -> Agent:
    """Return a registered agent. Journal batches 1 and 2, with its epoch and id, are on disk."""
    agent = new_agent(rules)
    agent.handle(ev.LinkOpened(LINK), 0)
    said(agent, welcome())
    on_disk(agent)
    on_disk(agent)
    return agent


def said(
    agent: Agent, order: ev.Order, *, epoch: int = EPOCH, now_ms: int = 0
) -> list[AgentEffect]:
    assert agent.state.link is not None
    return agent.handle(ev.OrderReceived(agent.state.link.link_id, epoch, order), now_ms)


def on_disk(agent: Agent, now_ms: int = 0) -> list[AgentEffect]:
    """Report all pending batches as on disk."""
    return agent.handle(ev.RecordsWritten(agent.state.batch_id), now_ms)


def task_info(key: TaskKey = KEY, kill_grace_ms: int | None = None) -> TaskInfo:
    cpus = Resources.of({"cpus": 100})
    return TaskInfo(key.task_id, "name", AGENT, cpus, CommandInfo("true"), kill_grace_ms)


def run_order(key: TaskKey = KEY, fence: int = 7, kill_grace_ms: int | None = None) -> ev.RunTasks:
    return ev.RunTasks((RunTask(key.framework_id, task_info(key, kill_grace_ms), fence, "user"),))


def accepted(
    key: TaskKey = KEY,
    fence: int = 7,
    *,
    settled: int = 0,
    kill_grace_ms: int | None = None,
    boot_id: str = "boot-1",
) -> TaskAccepted:
    """Return the record of the accepted task."""
    metadata = TaskMetadata(boot_id, kill_grace_ms, "name", str(task_info().resources))
    return TaskAccepted(key, fence, settled, metadata)


def started(key: TaskKey = KEY, fence: int = 7) -> ev.ProcessStarted:
    return ev.ProcessStarted(key, fence, pid=42, start_ticks=99)


def agent_with_running_task(rules: AgentRules = RULES, kill_grace_ms: int | None = None) -> Agent:
    """Return an agent whose reports 1 (STARTING) and 2 (RUNNING) are on disk and sent."""
    agent = welcomed_agent(rules)
    said(agent, run_order(kill_grace_ms=kill_grace_ms))
    on_disk(agent)
    agent.handle(started(), 0)
    on_disk(agent)
    return agent


_WITHOUT_PROCESS = {TaskState.STARTING, TaskState.DROPPED}
_NEVER_STARTED = {
    StatusReason.CONTAINER_LAUNCH_FAILED,
    StatusReason.TASK_KILLED_DURING_LAUNCH,
}


def report(
    number: int,
    state: TaskState,
    *,
    key: TaskKey = KEY,
    fence: int = 7,
    sequence: int | None = None,
    source: StatusSource = StatusSource.EXECUTOR,
    reason: StatusReason | None = None,
    message: str = "",
    exit_code: int | None = None,
    signal: int | None = None,
) -> StatusUpdate:
    has_process = state not in _WITHOUT_PROCESS and reason not in _NEVER_STARTED
    return StatusUpdate(
        framework_id=key.framework_id,
        task_id=key.task_id,
        agent_id=AGENT,
        state=state,
        source=source,
        timestamp_ms=WALL_MS,
        uuid=uuid(number),
        sequence=number if sequence is None else sequence,
        fence=fence,
        reason=reason,
        message=message,
        exit_code=exit_code,
        signal=signal,
        container=ContainerStatus(container_id(key, fence), 42 * has_process, ADDRESS),
    )


STARTING = report(1, TaskState.STARTING)
RUNNING = report(2, TaskState.RUNNING)
FINISHED = report(3, TaskState.FINISHED, message="Command exited with status 0", exit_code=0)


def of_type(effects: Iterable[AgentEffect], *kinds: type) -> list[AgentEffect]:
    return [effect for effect in effects if isinstance(effect, kinds)]


def records_in(effects: Iterable[AgentEffect]) -> list[Record]:
    return [r for e in effects if isinstance(e, WriteRecords) for r in e.records]


def feed(agent: Agent, *events: ev.AgentEvent, now_ms: int = 0) -> list[AgentEffect]:
    return [effect for event in events for effect in agent.handle(event, now_ms)]


def prefetch(agent: Agent) -> list[fx.AgentEffect]:
    """Order a second task, whose predecessor is the running task."""
    [run] = run_order(OTHER, fence=8).tasks
    return said(agent, ev.RunTasks((replace(run, predecessor=KEY.task_id),)))


def restart(agent: Agent) -> Agent:
    """Return an agent that has recovered from the journal of this one, and is not connected yet."""
    state, _ = recover(records_of(agent.state), RULES, INFO)
    return Agent(state, CountedStamps(100))


def last_report(agent: Agent, key: TaskKey = KEY) -> StatusUpdate:
    return agent.state.tasks[key].stream.unacknowledged[-1]
