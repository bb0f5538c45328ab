"""One start of one task, as the launcher remembers it."""

import os
from dataclasses import dataclass, field
from typing import Final

from agent.launcher.messages import LaunchPhase, StartTask, TaskReport
from agent.launcher.processes import open_if_same, process_facts
from trimast.edge.system_calls import pidfd_open
from trimast.model.ids import LaunchId

LAUNCHER_DIED: Final = "launcher_died"
MACHINE_RESTARTED: Final = "machine_restarted"
RECORDS_DAMAGED: Final = "records_damaged"


@dataclass(slots=True)
class Launch:
    """
    Attributes:
        pid, start_ticks, boot_id: identify the first process of the task.
        folder: the task's sandbox; its processes have that path in their environment.
        exit_code, signal: one of them is set once it has ENDED.
        why: if it FAILED, a message for people; if it VANISHED, one of the constants above.
        cgroup: "" for none.
        launcher: identifies the launcher that was about to start it, if no pid was recorded.
        memory: limit, usage and peak in bytes, if the kernel has killed one of its processes for
            exceeding the limit; else empty.
        mark: the agent's mark on the first signal that it sent.
        is_reported: the agent knows its present state. False while its start may still fail.
        is_child: of this very process, which therefore learns its exit status.
        handle: a pidfd, readable once the process has ended; -1 for none.
        errors: the pipe on which a failing start reports why; -1 once that is closed.
        order: with which it was started; None if an earlier launcher has done that. It is not
            recorded, since its environment may hold secrets.
    """

    name: LaunchId
    phase: LaunchPhase = LaunchPhase.RUNNING
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""
    folder: str = ""
    exit_code: int | None = None
    signal: int | None = None
    why: str = ""
    mark: str = ""
    cgroup: str = ""
    launcher: str = ""
    memory: tuple[int | None, ...] = ()
    is_paused: bool = False
    is_reported: bool = True
    is_child: bool = False
    handle: int = -1
    errors: int = -1
    order: StartTask | None = field(default=None, compare=False, repr=False)

    @property
    def is_live(self) -> bool:
        return self.phase is LaunchPhase.RUNNING


def launch_of_child(order: StartTask, pid: int, boot_id: str) -> Launch:
    """The launch of a child that was just born for this order."""
    facts = process_facts(pid)
    assert facts is not None  # Nothing else reaps our children.
    return Launch(
        order.launch,
        LaunchPhase.RUNNING,
        pid,
        facts.start_ticks,
        boot_id,
        order.folder,
        cgroup=order.cgroup,
        is_child=True,
        handle=pidfd_open(pid),
        order=order,
    )


def report_of(launch: Launch) -> TaskReport:
    return TaskReport(
        launch.name,
        launch.phase,
        launch.pid,
        launch.start_ticks,
        launch.boot_id,
        launch.exit_code,
        launch.signal,
        launch.why,
        launch.mark,
        launch.memory,
        launch.is_paused,
    )


def is_same_process(launch: Launch) -> bool:
    """False if the process of an earlier launcher is gone, even if its pid is in use again."""
    handle = open_if_same(launch.pid, launch.start_ticks)
    if handle is None:
        return False
    os.close(handle)
    return True
