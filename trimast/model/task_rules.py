"""Refuses combinations of task settings that are valid only on their own.

Applied to new launches and not to the log: entries there passed the rules of their release.
"""

from trimast.model.checks import ProbeKind
from trimast.model.container import Network
from trimast.model.ports import as_resources
from trimast.model.resource_kind import plain
from trimast.model.task import TaskInfo, network_of


def validate_task_settings(task: TaskInfo) -> str | None:
    """Return an error if the task's settings conflict with each other, or None."""
    health = None if task.health_check is None else task.health_check.check
    checks = [check for check in (task.check, health) if check is not None]
    if network_of(task) is Network.NONE and any(
        check.probe.kind is not ProbeKind.COMMAND for check in checks
    ):
        return "Task in a network of its own cannot be checked by HTTP or TCP from outside of it"
    return _validate_ports(task)


def _validate_ports(task: TaskInfo) -> str | None:
    """Return an error unless the task maps only host ports that it has as resources."""
    mappings = () if task.container is None else task.container.port_mappings
    if not mappings:
        return None
    if network_of(task) is not Network.BRIDGE:
        return "Task's port mappings need the network 'bridge'"
    own = plain(task.resources)
    for each in mappings:
        if not own.covers(as_resources([each.host_port])):
            return f"Task maps port {each.host_port}, which is not among the ports it asks for"
    if len({(each.host_port, each.protocol) for each in mappings}) < len(mappings):
        return "Task maps a port of the machine twice"
    return None
