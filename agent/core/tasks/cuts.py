"""Decides when a range is cut. `ranges.py` handles what follows."""

from trimast.agent.core.effects import AgentEffect, CutRange
from trimast.agent.core.records import TaskAccepted
from trimast.agent.core.state import AgentState, SettlementWritten
from trimast.agent.core.tasks.task import Phase, RangeStage, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import write
from trimast.model.jobs.choices import STOPPED_UPLOAD_MS
from trimast.model.jobs.ranges import CUT_MS


def watch_range(state: AgentState, task: Task, now_ms: int, *, is_due: bool) -> list[AgentEffect]:
    """Cut a range whose process has started or was found, now or when its time is up."""
    if is_due or task.kill is not None or task.range_stage is RangeStage.RECALLED:
        return cut_range(state, task)
    state.timers.set(Timer(TimerKind.CUT, task.key), now_ms + CUT_MS)
    return []


def cut_range(state: AgentState, task: Task) -> list[AgentEffect]:
    """Have a task start no further member, if it is an uncut range."""
    if task.range_stage not in (RangeStage.OPEN, RangeStage.RECALLED) or not task.is_live:
        return []
    has_exited = task.key in state.range_exits
    if task.phase is not Phase.RUNNING and not has_exited:
        task.range_stage = RangeStage.RECALLED
        return []
    assert state.agent_id is not None
    task.range_stage = RangeStage.CUT
    state.timers.cancel(Timer(TimerKind.CUT, task.key))
    if task.metadata.settlement is not None:
        return write_settlement(state, task)  # It was cut before the agent's restart.
    cut = CutRange(
        agent_id=state.agent_id,
        key=task.key,
        fence=task.fence,
        followers=task.metadata.followers,
        start_ticks=task.start_ticks,
        has_exited=has_exited,
        plans=task.metadata.list_plans(),
        upload_limit_ms=None if task.kill is None else STOPPED_UPLOAD_MS,
    )
    return [cut]


def write_settlement(state: AgentState, task: Task) -> list[AgentEffect]:
    record = TaskAccepted(task.key, task.fence, task.stream.settled, task.metadata)
    return [write(state, [record], [SettlementWritten(task.key, task.fence)])]
