"""Turns the launcher's reports about tasks into events of the agent."""

from agent import events as ev
from agent.edge.containerizer.containerizer import ContainerEvent
from agent.launcher.messages import LaunchPhase, TaskReport
from trimast.model.ids import LaunchId


def started_event(run: LaunchId, report: TaskReport) -> ev.ProcessStarted:
    stop_reason = ev.StopReason(report.mark) if report.mark else None
    return ev.ProcessStarted(*run, report.pid, report.start_ticks, stop_reason)


def termination_event(run: LaunchId, report: TaskReport) -> ContainerEvent:
    match report.phase:
        case LaunchPhase.ENDED:
            return ev.ProcessExited(*run, report.exit_code, report.signal, _memory_exceeded(report))
        case LaunchPhase.FAILED:
            return start_failed(run, report.why)
        case LaunchPhase.REVOKED:
            return revoked_event(run)
        case LaunchPhase.VANISHED:
            return ev.ProcessVanished(*run, ev.VanishReason(report.why))
        case _:
            assert report.phase is LaunchPhase.UNKNOWN, report
            return ev.ProcessMissing(*run)


def _memory_exceeded(report: TaskReport) -> ev.MemoryExceeded | None:
    if not report.memory:
        return None
    limit, usage, peak = report.memory
    return ev.MemoryExceeded(limit, usage or 0, peak or 0)


def revoked_event(run: LaunchId) -> ev.StartFailed:
    return ev.StartFailed(*run, "Revoked before it was started", is_revoked=True)


def start_failed(run: LaunchId, why: str) -> ev.StartFailed:
    return ev.StartFailed(*run, f"Cannot start the task: {why}"[:1000])
