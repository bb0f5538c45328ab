"""Kills tasks that exceed their disk limit, and describes exceeded limits.

Frameworks get the messages of Mesos. The messages for jobs also name the option to change.
"""

from trimast.agent.core.effects import AgentEffect, KillProcess
from trimast.agent.core.events import DiskExceeded, MemoryExceeded
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import OverDisk, Phase, TaskMonitoring
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import Limits
from trimast.model.units import duration_text


def on_disk_exceeded(state: AgentState, event: DiskExceeded) -> list[AgentEffect]:
    """Kill the task or executor, unless it finished while it was being measured."""
    for executor in state.executors.values():
        is_meant = (executor.key.process_key, executor.fence) == (event.key, event.fence)
        if is_meant and executor.phase is Phase.RUNNING and executor.failure_reason is None:
            executor.failure_reason = StatusReason.CONTAINER_LIMITATION_DISK
            return [KillProcess(event.key, event.fence)]
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or task.phase is not Phase.RUNNING:
        return []
    if task.over_disk is not None:
        return []
    task.over_disk = event.over
    return [KillProcess(*task.process)]


def disk_message(over: OverDisk) -> str:
    """Return the message that Mesos uses for an exceeded disk quota."""
    return f"Disk usage ({_mib(over.used_bytes)}) exceeds quota ({_mib(over.limit_bytes)})"


def disk_limitation(over: OverDisk) -> Resources:
    return Resources.of({"disk": _mib_milli(over.limit_bytes)})


def memory_limitation(memory: MemoryExceeded) -> Resources:
    """Return the peak usage rather than the limit, as Mesos does."""
    return Resources.of({"mem": _mib_milli(memory.peak)})


def memory_message(memory: MemoryExceeded) -> str:
    """Return the message that Mesos uses for an exceeded memory limit."""
    limit = "none" if memory.limit is None else _mib(memory.limit)
    return (
        f"Memory limit exceeded: Requested: {limit} Maximum Used: {_mib(memory.peak)}"
        f" Used at the end: {_mib(memory.usage)}"
    )


def job_memory_message(memory: MemoryExceeded, limits: Limits) -> str:
    """Describe a kill for memory, at the task's own limit or because the machine was full."""
    if memory.peak:
        peak = f"its peak was {_whole_mib(memory.peak)} MiB"
    else:
        peak = "its peak is unknown"
    more = _suggest_mib(memory.peak)
    # A kill well below the task's limit means that the whole machine was out of memory.
    if memory.limit is None or memory.peak < memory.limit * 0.9:
        if memory.limit is None:
            limit = "no limit"
        else:
            limit = f"a limit of {_whole_mib(memory.limit)} MiB"
        return (
            f"Out of memory: the machine had none left and killed the task; {peak}, with {limit};"
            f" reserve what it needs, as in --memory {more}"
        )
    named = dict(limits)
    option = "--memory-limit" if named.get("mem") else "--memory"
    if "mem" in named and named["mem"] is None:
        whose = "the agent's default limit"
    else:
        whose = "its limit"
    return (
        f"Memory limit exceeded: the task needs more than {whose} of {_whole_mib(memory.limit)} MiB"
        f" ({peak}); allow more, as in {option} {more}"
    )


def disk_remedy(over: OverDisk) -> str:
    return f"; request more, as in --resources disk:{_suggest_mib(over.used_bytes)}"


def time_remedy(watch: TaskMonitoring | None) -> str:
    limit_ms = 0
    if watch is not None:
        limit_ms = watch.max_completion_ms or 0
    more = duration_text(max(1_000, 2 * limit_ms))
    return f" of {duration_text(limit_ms)}; raise its time limit, as in --time-limit {more}"


def _suggest_mib(used_bytes: int) -> int:
    """Return the first power of two above 1.5 times the usage in MiB, and at least 256."""
    return max(256, 1 << (_whole_mib(used_bytes) * 3 // 2).bit_length())


def _whole_mib(amount_bytes: int) -> int:
    return round(amount_bytes / (1024 * 1024))


def _mib(amount_bytes: int) -> str:
    return f"{amount_bytes / (1024 * 1024):.1f}MB"


def _mib_milli(amount_bytes: int) -> int:
    return amount_bytes * 1000 // (1024 * 1024)
