"""Derives the termination of a task from that of `podman run` and the outcome of its container."""

import signal
from typing import Final

from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.agent.core.events import ProcessExited
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.podman.client import ContainerOutcome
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
            reason = last_error or f"it exited with status {event.exit_code}"
            return [ev.StartFailed(event.key, event.fence, (NOT_RUN + reason)[:1000])]
        case ev.ProcessExited():
            exited = replace(event, memory=_memory(outcome, mem_bytes, event.memory))
            termination = _confirm_success(exited, outcome) if event.exit_code == 0 else exited
        case ev.ProcessVanished(reason=ev.VanishReason.LAUNCHER_DIED) if _has_exit_code(outcome):
            assert outcome is not None
            memory = _memory(outcome, mem_bytes, None)
            termination = ev.ProcessExited(event.key, event.fence, outcome.exit_code, None, memory)
        case _:
            return [event]
    if unreported is None:
        return [termination]
    return [unreported, termination]


def is_success(event: ContainerEvent) -> bool:
    """Return whether the event is an exit with code 0."""
    return isinstance(event, ProcessExited) and event.exit_code == 0


def needs_outcome(event: ContainerEvent) -> bool:
    """Return whether only podman can tell if the task has succeeded."""
    if isinstance(event, ev.ProcessVanished):
        return event.reason is ev.VanishReason.LAUNCHER_DIED
    return is_success(event)


def _confirm_success(
    exited: ProcessExited, outcome: ContainerOutcome | None
) -> ProcessExited | ev.ProcessVanished:
    """Replace the exit code 0 of `podman run` by the way in which its container has ended.

    `podman run` also exits with 0 if it receives SIGTERM before it forwards signals. The container
    is then killed, with the task's cgroup or by its removal.
    """
    if outcome is None:
        return ev.ProcessVanished(exited.key, exited.fence, ev.VanishReason.CONTAINER_UNKNOWN)
    if outcome.exit_code is None:
        return replace(exited, exit_code=None, signal=signal.SIGKILL.value)
    return replace(exited, exit_code=outcome.exit_code)


def _has_exit_code(outcome: ContainerOutcome | None) -> bool:
    """Return whether podman knows the container's exit code, when that of `podman run` is lost."""
    return outcome is not None and outcome.has_run and outcome.exit_code is not None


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
