"""The events of a task after its `podman run` has terminated."""

import pytest

from tests.harness.agent.one_agent import KEY
from trimast.agent.core import events as ev
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.podman.client import ContainerOutcome
from trimast.agent.runtime.podman.exits import events_after_exit, with_user_hint
from trimast.agent.runtime.podman.records import ContainerRecord
from trimast.model.ids import LaunchId
from trimast.model.status_update import RunSummary

STARTED = ev.ProcessStarted(KEY, 7, 50, 1)
EXITED = ev.ProcessExited(KEY, 7, 125, None)
VANISHED = ev.ProcessVanished(KEY, 7, ev.VanishReason.LAUNCHER_DIED)
OVER = ContainerOutcome(True, 4, False)


def told(
    event: ContainerEvent,
    outcome: ContainerOutcome | None = OVER,
    unreported: ev.ProcessStarted | None = None,
    has_started: bool = True,
    last_error: str = "no such thing",
) -> list[ContainerEvent]:
    return events_after_exit(
        event,
        outcome,
        unreported=unreported,
        has_started=has_started,
        mem_bytes=64,
        last_error=last_error,
    )


def test_the_exit_code_is_that_of_podman_run() -> None:
    assert told(EXITED) == [EXITED]
    assert told(EXITED, None) == [EXITED]
    assert told(EXITED, unreported=STARTED) == [STARTED, EXITED]


@pytest.mark.parametrize("exit_code", [0, 127])
@pytest.mark.parametrize("recorded", [0, 5, 127, None])
def test_an_ambiguous_exit_code_counts_only_if_the_container_has_the_same(
    exit_code: int, recorded: int | None
) -> None:
    exited = ev.ProcessExited(KEY, 7, exit_code, None)
    unknown = ev.ProcessVanished(KEY, 7, ev.VanishReason.CONTAINER_UNKNOWN)
    expected = exited if recorded == exit_code else unknown
    assert told(exited, ContainerOutcome(True, recorded, False)) == [expected]
    assert told(exited, None, unreported=STARTED) == [STARTED, unknown]


@pytest.mark.parametrize(
    ("exit_code", "signal_number", "reason"),
    [
        (0, None, "it was terminated before the container had started"),
        (None, 15, "it was terminated by the signal Terminated"),
        (125, None, "it exited with status 125"),
    ],
)
def test_a_start_that_fails_without_a_message_is_explained(
    exit_code: int | None, signal_number: int | None, reason: str
) -> None:
    exited = ev.ProcessExited(KEY, 7, exit_code, signal_number)
    events = events_after_exit(
        exited, None, unreported=STARTED, has_started=False, mem_bytes=None, last_error=""
    )
    assert events == [ev.StartFailed(KEY, 7, f"Cannot start the task: podman run: {reason}")]


def test_without_a_container_the_start_has_failed() -> None:
    assert told(EXITED, None, STARTED, has_started=False) == [
        ev.StartFailed(KEY, 7, "Cannot start the task: podman run: no such thing")
    ]


def test_podman_reports_an_exceeded_memory_limit() -> None:
    [end] = told(EXITED, ContainerOutcome(True, 137, True))
    assert end == ev.ProcessExited(KEY, 7, 125, None, ev.MemoryExceeded(64, 64, 64))


def test_podman_can_tell_only_a_failure_if_the_launcher_has_died() -> None:
    assert told(VANISHED) == [ev.ProcessExited(KEY, 7, 4, None)]
    assert told(VANISHED, unreported=STARTED) == [STARTED, ev.ProcessExited(KEY, 7, 4, None)]
    assert told(VANISHED, ContainerOutcome(True, 0, False)) == [VANISHED]
    assert told(VANISHED, ContainerOutcome(True, None, False)) == [VANISHED]
    assert told(VANISHED, None) == [VANISHED]


def test_all_other_events_are_unchanged() -> None:
    restarted = ev.ProcessVanished(KEY, 7, ev.VanishReason.MACHINE_RESTARTED)
    for event in (restarted, ev.ProcessMissing(KEY, 7), ev.StartFailed(KEY, 7, "why")):
        assert told(event, unreported=STARTED) == [event]


@pytest.mark.parametrize(
    ("line", "has_hint"), [("mkdir /data: Permission denied", True), ("no such table", False)]
)
def test_a_failure_for_lack_of_rights_names_the_setting(line: str, has_hint: bool) -> None:
    record = ContainerRecord(
        "box",
        LaunchId(KEY, 7),
        "",
        is_split=False,
        mem_bytes=None,
        stderr="",
        lacks_image_uids=True,
    )
    exited = ev.ProcessExited(KEY, 7, 1, None, summary=RunSummary(last_error_line=line))
    shown = with_user_hint(exited, record).summary.last_error_line
    assert shown.startswith(line)
    assert ("--image-uids" in shown) is has_hint


def test_a_cdi_file_that_podman_cannot_read_has_a_remedy() -> None:
    error = "setting up CDI devices: unresolvable CDI devices nvidia.com/gpu=0"
    [failure] = told(EXITED, None, STARTED, has_started=False, last_error=error)
    assert isinstance(failure, ev.StartFailed)
    assert f"{error}; on this machine, run `nvidia-ctk cdi generate`" in repr(failure)
