"""Kills tasks that exceed their disk limit, and describes exceeded limits as Mesos does."""

from agent.core.effects import AgentEffect, KillProcess
from agent.core.events import DiskExceeded, MemoryExceeded
from agent.core.state import AgentState
from agent.core.tasks.task import OverDisk, Phase
from trimast.model.resources import Resources


def on_disk_exceeded(state: AgentState, event: DiskExceeded) -> list[AgentEffect]:
    """Kill the task, unless it finished while its sandbox was being measured."""
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or task.phase is not Phase.RUNNING:
        return []
    if task.over_disk is not None:
        return []
    task.over_disk = event.over
    return [KillProcess(task.key, task.fence)]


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


def _mib(amount_bytes: int) -> str:
    return f"{amount_bytes / (1024 * 1024):.1f}MB"


def _mib_milli(amount_bytes: int) -> int:
    return amount_bytes * 1000 // (1024 * 1024)
