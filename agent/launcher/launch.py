"""One start of one task, as the launcher remembers it."""

import os
import time
from collections.abc import Callable
from signal import SIGKILL
from typing import Final, NamedTuple

from msgspec import Struct

from trimast.agent.launcher.messages import (
    NO_TOTALS,
    LaunchPhase,
    Lease,
    Shortage,
    StartTask,
    TaskReport,
    Totals,
)
from trimast.agent.launcher.processes import open_if_same, process_facts
from trimast.model.ids import JOBS, LaunchId
from trimast.model.jobs.placeholder_files import PlaceholderRead
from trimast.model.jobs.start_error import StartError
from trimast.process.system_calls import pidfd_open

LAUNCHER_DIED: Final = "launcher_died"
MACHINE_RESTARTED: Final = "machine_restarted"
RECORDS_DAMAGED: Final = "records_damaged"


_START_ERRORS: Final = tuple(StartError)


class ExplainedError(OSError):
    """A start has failed for a known cause."""

    def __init__(self, message: str, start_error: StartError) -> None:
        super().__init__(message)
        self.start_error = start_error


class StartFailure(NamedTuple):
    """Why a process was not started. `errno` is 0 if the error has no number."""

    reason: str
    errno: int
    start_error: StartError

    @classmethod
    def from_error(cls, error: Exception, prefix: str = "") -> StartFailure:
        number = error.errno if isinstance(error, OSError) else None
        start_error = StartError.OTHER
        if isinstance(error, ExplainedError):
            start_error = error.start_error
        elif isinstance(error, FileNotFoundError) and not prefix:  # A prefix names another step.
            start_error = StartError.PROGRAM_MISSING
        return cls(f"{prefix}{error}", number or 0, start_error)

    @classmethod
    def decode(cls, data: bytes) -> StartFailure:
        """Read what a child has written to its error pipe."""
        return cls(data[2:].decode("utf-8", "replace"), data[0], _START_ERRORS[data[1]])

    def encode(self) -> bytes:
        """Return few enough bytes for one atomic write. Every errno of Linux fits into one byte."""
        codes = bytes([self.errno, _START_ERRORS.index(self.start_error)])
        return codes + self.reason[:1000].encode("utf-8", "replace")


class Launch(Struct):
    """One launch of a task.

    Attributes:
        pid, start_ticks, boot_id: Identify the task's main process.
        directory: The task's sandbox. Its processes have this path in their environment.
        exit_code, signal: One of them is set in phase ENDED. In phase VANISHED, `signal` is set if
            the task was seen to exit during a shutdown.
        reason: An error message in phase FAILED, or one of the constants above in phase VANISHED.
        errno: The error number of a failed start, or 0 if the error has no number. It is None
            in other phases, and if the journal has none.
        cgroup: The name of its cgroup, or "" for none.
        has_new_cgroup: True if it is known that no other task has run in its cgroup.
        survives_oom: See `Bounds`.
        started_s: When it started by CLOCK_BOOTTIME, or 0 if an earlier launcher started it.
        memory: Limit, usage and peak in bytes after an OOM kill, otherwise empty.
        mark: The mark that the agent attached to its first signal.
        is_reported: True if the agent knows its current state. False while its start may fail.
        is_child: True if it is a child of this process, which then learns its exit status.
        handle: A pidfd that becomes readable when the process exits, or -1.
        errors: The pipe or socket on which a failed start reports its error, or -1 once closed.
        decode_failure: Reads that report.
        order: The order that started it, or None if an earlier launcher did. It is not recorded,
            because its environment may contain secrets.
        shortage: Set if its writes may have failed because the disk was full.
        lease: Set if it may run only for a limited time.
        placeholder_read: Set if it has read a placeholder. It then counts as killed.
    """

    name: LaunchId
    phase: LaunchPhase = LaunchPhase.RUNNING
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""
    directory: str = ""
    exit_code: int | None = None
    signal: int | None = None
    reason: str = ""
    errno: int | None = None
    mark: str = ""
    cgroup: str = ""
    memory: tuple[int | None, ...] = ()
    totals: Totals = NO_TOTALS
    has_new_cgroup: bool = False
    survives_oom: bool = False
    started_s: float = 0.0
    is_paused: bool = False
    is_reported: bool = True
    is_child: bool = False
    handle: int = -1
    errors: int = -1
    order: StartTask | None = None
    start_error: StartError | None = None
    shortage: Shortage | None = None
    lease: Lease | None = None
    placeholder_read: PlaceholderRead | None = None
    decode_failure: Callable[[bytes], StartFailure] = StartFailure.decode

    def __repr__(self) -> str:
        return f"Launch({self.name}, {self.phase})"  # The order may contain secrets.

    @property
    def is_live(self) -> bool:
        return self.phase is LaunchPhase.RUNNING

    @property
    def is_of_job(self) -> bool:
        return self.name.key.framework_id == JOBS


def launch_of_child(order: StartTask, pid: int, boot_id: str, *, errors: int) -> Launch:
    """Return the launch of a child that was just created for this order, and may still fail."""
    facts = process_facts(pid)
    assert facts is not None  # Nothing else reaps our children.
    return Launch(
        name=order.launch,
        phase=LaunchPhase.RUNNING,
        pid=pid,
        start_ticks=facts.start_ticks,
        boot_id=boot_id,
        directory=order.directory,
        cgroup=order.cgroup,
        has_new_cgroup=True,
        survives_oom=order.survives_oom,
        started_s=time.clock_gettime(time.CLOCK_BOOTTIME),
        is_reported=False,
        is_child=True,
        errors=errors,
        handle=pidfd_open(pid),
        order=order,
        lease=order.lease,
    )


def is_killed(exit_code: int | None, number: int | None) -> bool:
    """Return whether SIGKILL has ended a process, or the program of the shell that it is."""
    return number == SIGKILL or exit_code == 128 + SIGKILL


def report_of(launch: Launch) -> TaskReport:
    has_survived = launch.survives_oom and not is_killed(launch.exit_code, launch.signal)
    return TaskReport(
        launch=launch.name,
        phase=launch.phase,
        pid=launch.pid,
        start_ticks=launch.start_ticks,
        boot_id=launch.boot_id,
        exit_code=launch.exit_code,
        signal=launch.signal,
        reason=launch.reason,
        mark=launch.mark,
        memory=() if has_survived else launch.memory,
        paused=launch.is_paused,
        totals=launch.totals,
        errno=launch.errno,
        start_error=launch.start_error,
        lease=launch.lease,
        placeholder_read=launch.placeholder_read,
    )


def is_same_process(launch: Launch) -> bool:
    """Return whether the process of an earlier launcher still exists, despite pid reuse."""
    handle = open_if_same(launch.pid, launch.start_ticks)
    if handle is None:
        return False
    os.close(handle)
    return True
