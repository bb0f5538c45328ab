"""Delays reports briefly, so that the reports about one task travel together.

Masters turn all reports about one task that arrive in one message into one entry of their log, and
every write of the agent's journal costs an fsync. So there are short delays:

* STARTING is written with the launch, but sent with the next report. If there is none in time (an
  image is pulled, a file is fetched), STARTING is sent alone.
* A busy agent writes reports every 20 ms: those about finished tasks, and others once they
  have waited for two rounds. So all reports of a short task share one fsync and one message. On an
  idle agent only STARTING waits.
* Reports about instances of jobs are always held like that, and only the newest is written, because
  no framework waits for each of them. But the end of one is written at once, unless others were in
  the last 20 ms: its cores are idle until a master knows.
* The acknowledgement of a report is written with the next batch, or a second later.
"""

from typing import Final

from agent.checkpoints.records import Record, StatusReported
from agent.effects import AgentEffect
from agent.held.task import Task
from agent.journaling import write
from agent.state import AgentState, Consequence, HeldReports, ReportsWritten
from agent.timers import Timer, TimerKind
from trimast.model.ids import TaskKey
from trimast.model.job import JOBS
from trimast.model.task_lifecycle import TaskState

STARTING_DELAY_MS: Final = 50
STARTING_DELAY_BUSY_MS: Final = 500
"""The longer delay for a busy agent, on which starts queue up."""
ROUND_MS: Final = 20
ROUNDS_MAX: Final = 2
BUSY_REPORTS: Final = 16
"""An agent is busy while more reports than this are not acknowledged by a master."""
ACK_DELAY_MS: Final = 1_000


def write_report(state: AgentState, task: Task, *records: Record) -> list[AgentEffect]:
    """Write `records`, the last of which is the newest report about `task`, then send it.

    If earlier reports about the task are held, this one joins them even if the agent is idle again.
    Otherwise it could be written and sent out of order.
    """
    reported = ReportsWritten(task.key, task.fence, task.stream.made)
    held = state.held_reports.get(task.key)
    if held is None:
        if not _is_busy(state) and task.key.framework_id != JOBS:
            return [write(state, records, [reported])]
        held = state.held_reports[task.key] = HeldReports()
    held.records += records
    held.consequences.append(reported)
    if task.state.is_terminal:
        held.rounds = ROUNDS_MAX
        state.holds_terminal_report = True
    return []


def drop_superseded(state: AgentState, task: Task) -> None:
    """Discard the held reports about a job instance that is about to send its terminal report."""
    held = state.held_reports.get(task.key)
    if held is None or task.key.framework_id != JOBS:
        return
    for record in reversed(held.records):
        if isinstance(record, StatusReported):
            task.stream.withdraw(record.update)
            del state.by_uuid[record.update.uuid]
    held.records.clear()
    held.consequences.clear()


def waits_for_next_report(state: AgentState, task: Task, now_ms: int) -> bool:
    """Return whether the newest report is STARTING, and if so, delay it until the next one."""
    if task.state is not TaskState.STARTING:
        return False
    delay_ms = STARTING_DELAY_BUSY_MS if _is_busy(state) else STARTING_DELAY_MS
    state.timers.set(Timer(TimerKind.STARTING, task.key), now_ms + delay_ms)
    return True


def set_delays(state: AgentState, now_ms: int) -> None:
    """Set the timers that bound the delays. Called after every event."""
    if state.held_reports and not state.timers.is_set(_ROUND):
        state.timers.set(_ROUND, now_ms + ROUND_MS)
    if state.holds_terminal_report:
        state.timers.set(_ROUND, max(now_ms, state.terminal_written_ms + ROUND_MS))
    if state.deferred and not state.timers.is_set(_DEFERRED):
        state.timers.set(_DEFERRED, now_ms + ACK_DELAY_MS)


def write_complete(state: AgentState, now_ms: int) -> list[AgentEffect]:
    """Write the reports about finished tasks, and those that have waited long enough."""
    if state.holds_terminal_report:
        state.holds_terminal_report, state.terminal_written_ms = False, now_ms
    due = [key for key, held in state.held_reports.items() if held.rounds >= ROUNDS_MAX]
    for held in state.held_reports.values():
        held.rounds += 1
    return _write_held(state, due) if due else []


def write_deferred(state: AgentState) -> list[AgentEffect]:
    """Write the deferred records, unless a later batch has already included them."""
    return [write(state, [])] if state.deferred else []


def write_everything(state: AgentState) -> list[AgentEffect]:
    """Write all held reports and deferred records."""
    if not state.held_reports and not state.deferred:
        return []
    return _write_held(state, list(state.held_reports))


def _write_held(state: AgentState, keys: list[TaskKey]) -> list[AgentEffect]:
    records: list[Record] = []
    consequences: list[Consequence] = []
    for key in keys:
        held = state.held_reports.pop(key)
        records += held.records
        consequences += held.consequences
    return [write(state, records, consequences)]


def _is_busy(state: AgentState) -> bool:
    return len(state.by_uuid) > BUSY_REPORTS


_ROUND: Final = Timer(TimerKind.HELD_REPORTS)
_DEFERRED: Final = Timer(TimerKind.DEFERRED)
