"""Finds the address at which a task on a bridge reaches an agent that has only loopback."""

import os
from ipaddress import ip_network

from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.podman.client import Podman, PodmanFailed
from trimast.model.task import TaskInfo, has_image


async def find_gateway(podman: Podman, bridge_subnet: str, task: TaskInfo) -> str:
    """Return this machine's address on the task's bridge. Raises CannotStart."""
    if not has_image(task):
        return str(ip_network(bridge_subnet)[1])
    if os.geteuid() != 0:
        raise CannotStart(
            "the bridge of a rootless podman cannot reach an agent on loopback, which `uses` needs;"
            " pass --network host"
        )
    try:
        return await podman.find_gateway()
    except PodmanFailed as error:
        raise CannotStart(str(error)) from None
