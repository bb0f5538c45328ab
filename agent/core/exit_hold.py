"""Holds back the exits of tasks while the agent expects its own SIGTERM.

Slurm with `proctrack/linuxproc` signals the processes of an allocation one after the other, so a
task may handle SIGTERM and exit, even with 0, before its agent gets the signal. However, Slurm
sends SIGCONT to all processes before it sends SIGTERM to any. Exits before that warning are the
tasks' own, and are not delayed. Later ones wait until it is known whether the agent stops.
"""

from typing import Final

from trimast.agent.core.events import AgentEvent, ProcessExited, ProcessVanished
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.checks import stop_watching
from trimast.agent.core.timers import Timer, TimerKind

HOLD_MS: Final = 30_000
"""Slurm's default `KillWait`. If no SIGTERM has come by then, the allocation was only resumed."""
_TIMER: Final = Timer(TimerKind.EXIT_HOLD)


def on_stop_expected(state: AgentState, now_ms: int) -> None:
    state.timers.set(_TIMER, now_ms + HOLD_MS)


def hold_exit(state: AgentState, event: AgentEvent) -> bool:
    """Keep the event for later if it is an exit that must wait, and return whether it was kept."""
    if not isinstance(event, ProcessExited | ProcessVanished) or not _is_holding(state):
        return False
    state.held_exits.append(event)
    if (task := state.tasks.get(event.key)) is not None:
        stop_watching(state, task)
    return True


def release_exits(state: AgentState) -> list[ProcessExited | ProcessVanished]:
    """Remove and return the held exits, oldest first, if the hold is over."""
    if not state.held_exits or _is_holding(state):
        return []
    exits = state.held_exits
    state.held_exits = []
    return exits


def _is_holding(state: AgentState) -> bool:
    return state.timers.is_set(_TIMER) and state.stopping is None
