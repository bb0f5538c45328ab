"""Prepares the instances of a job with `nodes`. `node.sh` is the part that runs in them."""

import os
from functools import cache
from pathlib import Path
from typing import Final

from trimast.agent.core.effects import StartProcess
from trimast.model.addresses import is_loopback
from trimast.model.container import Network
from trimast.model.jobs.gangs import NODE_KEY, NODE_LOST_EXIT_CODE, distribute_tasks, split_peer
from trimast.model.jobs.info import InstanceId
from trimast.model.task import has_image, network_of
from trimast.process.shell_code import MPI_GUARDS, load_shell_code

_NCCL_SETTINGS: Final = "/etc/nccl.conf"
_ENTRY: Final = ("/bin/bash", "-c", 'eval "$TRIMAST_NODE_RUNTIME"')
SERVE_COMMAND: Final = (*_ENTRY, "trimast-serve")
"""The only command that another node can start. It reads a script from its input."""


def wrap_command(program: str, arguments: list[str]) -> tuple[str, list[str]]:
    """Return the program and the argv that run a job's command only on the first node."""
    return _ENTRY[0], [*_ENTRY, "trimast-start", program, *arguments[1:]]


def describe_node(order: StartProcess, agent_address: str) -> dict[str, str]:
    """Return the variables for `node.sh`. This blocks.

    Args:
        agent_address: The `HOST:PORT` at which the task reaches this agent without TLS.
    """
    hosts = [split_peer(peer)[0] for peer in order.options.peers]
    if len(set(hosts)) < len(hosts) and all(map(is_loopback, hosts)):
        # The agents of a local cluster share an address, but MPI tells nodes apart by theirs.
        hosts = [f"127.0.0.{number + 1}" for number in range(len(hosts))]
    tasks = distribute_tasks(order.options.node_tasks, len(hosts))
    return {
        "TRIMAST_NODE_RUNTIME": _load_runtime(),
        "TRIMAST_NODE_AGENT": agent_address,
        "TRIMAST_NODE_HOSTS": ",".join(hosts),
        "TRIMAST_NODE_TASKS": ",".join(map(str, tasks)),
        "TRIMAST_NODE_INTERFACE": _find_interface(order),
    }


def describe_interface(order: StartProcess) -> dict[str, str]:
    """Return the variables that make the libraries of a gang use this agent's address.

    Gloo would publish the machine's name, which may stand for loopback. NCCL may choose a bridge,
    which has one address on all agents. This blocks.
    """
    uses_pytorch = "MASTER_ADDR" in dict(order.task.command.environment)
    if len(order.options.peers) < 2 or not uses_pytorch or has_image(order.task):
        return {}
    interface = _find_interface(order)
    if not interface or network_of(order.task) is not Network.HOST:
        return {}
    if os.path.exists(_NCCL_SETTINGS):
        return {"GLOO_SOCKET_IFNAME": interface}  # The variable would override the operator.
    return {"GLOO_SOCKET_IFNAME": interface, "NCCL_SOCKET_IFNAME": f"={interface}"}


def _find_interface(order: StartProcess) -> str:
    """Return the network interface with the address of a gang's member, or "" if there is none."""
    host, _ = split_peer(order.options.peers[InstanceId.parse(order.key.task_id).number])
    if is_loopback(host):
        return "lo"
    import psutil  # Most agents never need it.

    for interface, addresses in psutil.net_if_addrs().items():
        if any(address.address == host for address in addresses):
            return interface
    return ""


@cache
def _load_runtime() -> str:
    here = Path(__file__)
    code = load_shell_code(MPI_GUARDS, here.with_name("node.sh"))
    return "\n".join([f"_key_file={NODE_KEY}", f"_lost_code={NODE_LOST_EXIT_CODE}", code])
