"""Derives the termination of a task from that of `podman run` and the outcome of its container."""

import signal
from typing import Final

from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.agent.core.events import ProcessExited
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.podman.client import ContainerOutcome
from trimast.agent.runtime.podman.error_messages import add_remedy
from trimast.agent.runtime.podman.records import ContainerRecord
from trimast.agent.sandbox.error_line import is_permission_error
from trimast.model.status_update import ERROR_LINE_CHARS_MAX

_USER_HINT: Final = " (if the image needs its own user or root, the agent needs --image-uids)"
_OWN_FAILURES: Final = range(1, 128)
"""The exit codes that do not stand for a signal."""


def with_user_hint(event: ProcessExited, record: ContainerRecord) -> ProcessExited:
    """Name the missing setting in a failure that may come from running as the wrong user."""
    if not record.lacks_image_uids or event.exit_code not in _OWN_FAILURES:
        return event
    line = event.summary.last_error_line or event.last_output_line
    if not (is_permission_error(line) or record.runs_entrypoint):
        return event
    line = line[: ERROR_LINE_CHARS_MAX - len(_USER_HINT)] + _USER_HINT
    return replace(event, summary=replace(event.summary, last_error_line=line.lstrip()))


NOT_RUN: Final = "Cannot start the task: podman run: "
_AMBIGUOUS_EXIT_CODES: Final = (0, 127)
"""`podman run` also exits with 0 if it receives SIGTERM before it forwards signals, and with 127 if
the container's monitor is killed."""


def events_after_exit(
    event: ContainerEvent,
    outcome: ContainerOutcome | None,
    *,
    unreported: ev.ProcessStarted | None,
    has_started: bool,
    mem_bytes: int | None,
    last_error: str,
) -> list[ContainerEvent]:
    """Return the task's events that replace `event`, the termination of `podman run`.

    Args:
        outcome: None if podman no longer knows the container, or cannot be asked.
        unreported: The task's start event, if the core does not know that it ran.
        has_started: Whether the container has run.
    """
    termination: ContainerEvent
    match event:
        case ev.ProcessExited() if not has_started and unreported is not None:
            reason = add_remedy(last_error) or _describe_exit(event)
            return [ev.StartFailed(event.key, event.fence, (NOT_RUN + reason)[:1000])]
        case ev.ProcessExited() if _is_confirmed(event, outcome):
            termination = replace(event, memory=_memory(outcome, mem_bytes, event.memory))
        case ev.ProcessExited():
            unknown = ev.VanishReason.CONTAINER_UNKNOWN
            termination = ev.ProcessVanished(event.key, event.fence, unknown)
        case ev.ProcessVanished(reason=ev.VanishReason.LAUNCHER_DIED) if _has_failed(outcome):
            assert outcome is not None
            memory = _memory(outcome, mem_bytes, None)
            termination = ev.ProcessExited(event.key, event.fence, outcome.exit_code, None, memory)
        case _:
            return [event]
    if unreported is None:
        return [termination]
    return [unreported, termination]


def needs_outcome(event: ContainerEvent) -> bool:
    """Return whether only podman can tell how the task has exited."""
    if isinstance(event, ev.ProcessVanished):
        return event.reason is ev.VanishReason.LAUNCHER_DIED
    return isinstance(event, ProcessExited) and event.exit_code in _AMBIGUOUS_EXIT_CODES


def _is_confirmed(event: ProcessExited, outcome: ContainerOutcome | None) -> bool:
    """Return whether the exit of `podman run` stands for that of the task."""
    return not needs_outcome(event) or (
        outcome is not None and outcome.exit_code == event.exit_code
    )


def _describe_exit(event: ProcessExited) -> str:
    if event.signal is not None:
        return f"it was terminated by the signal {signal.strsignal(event.signal)}"
    if event.exit_code == 0:
        return "it was terminated before the container had started"
    return f"it exited with status {event.exit_code}"


def _has_failed(outcome: ContainerOutcome | None) -> bool:
    """Return whether podman knows of a failure, when the exit status of `podman run` is lost.

    The container's 0 proves nothing then: `podman run` may have been killed while it was copying
    the last output.
    """
    return outcome is not None and outcome.has_run and outcome.exit_code not in (None, 0)


def _memory(
    outcome: ContainerOutcome | None, mem_bytes: int | None, seen: ev.MemoryExceeded | None
) -> ev.MemoryExceeded | None:
    """Return the figures of a kill for memory that podman or the launcher has `seen`."""
    if seen is None and (outcome is None or not outcome.is_oom):
        return None
    if mem_bytes is None:
        return seen or ev.MemoryExceeded(None, 0, 0)
    # podman does not report the usage. At the moment of the kill it equals the limit.
    return ev.MemoryExceeded(mem_bytes, mem_bytes, mem_bytes)
