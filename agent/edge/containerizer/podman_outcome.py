"""Derives a task's outcome from the exit of `podman run` and the state of its container."""

from typing import Final

from agent import events as ev
from agent.edge.containerizer.containerizer import ContainerEvent
from agent.edge.containerizer.podman import ContainerState

NOT_RUN: Final = "Cannot start the task: podman run: "


def outcome(
    event: ContainerEvent,
    state: ContainerState | None,
    *,
    unreported: ev.ProcessStarted | None,
    has_begun: bool,
    mem_bytes: int | None,
    last_error: str,
) -> list[ContainerEvent]:
    """Return the task's events that replace `event`, the termination of `podman run`.

    Args:
        state: None if podman no longer knows the container.
        unreported: The task's start event, if the core does not know that it ran.
        has_begun: Whether the container has run.
    """
    match event:
        case ev.ProcessExited():
            if not has_begun and unreported is not None:
                why = last_error or f"it exited with status {event.exit_code}"
                return [ev.StartFailed(event.key, event.fence, (NOT_RUN + why)[:1000])]
            memory = _memory(state, mem_bytes)
            exited = ev.ProcessExited(event.key, event.fence, event.exit_code, event.signal, memory)
            return [exited] if unreported is None else [unreported, exited]
        case ev.ProcessVanished(why=ev.VanishReason.LAUNCHER_DIED) if _has_exit_code(
            state, has_begun
        ):
            assert state is not None
            memory = _memory(state, mem_bytes)
            exited = ev.ProcessExited(event.key, event.fence, state.exit_code, None, memory)
            return [exited] if unreported is None else [unreported, exited]
        case _:
            return [event]


def _has_exit_code(state: ContainerState | None, has_begun: bool) -> bool:
    """Return whether podman knows the container's exit code, when that of `podman run` is lost."""
    return state is not None and state.has_run and state.exit_code is not None and has_begun


def _memory(state: ContainerState | None, mem_bytes: int | None) -> ev.MemoryExceeded | None:
    if state is None or not state.is_oom or mem_bytes is None:
        return None
    # podman does not report the usage. At the moment of the kill it equals the limit.
    return ev.MemoryExceeded(mem_bytes, mem_bytes, mem_bytes)
