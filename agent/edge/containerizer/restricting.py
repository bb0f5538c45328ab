"""Decides which rights and resources a task's process loses before its program starts."""

import resource
from functools import lru_cache
from typing import Final

from agent.edge.containerizer.command_line import CannotStart
from agent.launcher.messages import Restrictions
from trimast.model.container import CAPABILITIES, ContainerInfo, Network, Rlimit

NOTHING_ASKED: Final = ContainerInfo()


@lru_cache(64)  # Most tasks are like those before them.
def restrictions_of(
    container: ContainerInfo | None,
    *,
    is_root: bool,
    new_privileges: bool,
    own_ipc: bool = False,
    capabilities: tuple[str, ...] | None = None,
) -> Restrictions:
    """
    Args:
        is_root: the task runs as root, and so can have capabilities.
        new_privileges: setuid programs like sudo work in the task.
        own_ipc: it shares no System V IPC and no message queues, whatever it asks for.
        capabilities: what the task keeps if it names none; None for all.

    Raises CannotStart.
    """
    asked = container or NOTHING_ASKED
    kept = (capabilities if asked.capabilities is None else asked.capabilities) if is_root else ()
    own = {
        "pid": asked.own_pids,
        "ipc": own_ipc or asked.own_ipc,
        "net": asked.network is Network.NONE,
    }
    # Without its bounding set, a setuid program could not gain the capabilities that it needs.
    may_gain = new_privileges and not is_root and asked.capabilities is None
    return Restrictions(
        rlimits=tuple((_number(rlimit), rlimit.soft, rlimit.hard) for rlimit in asked.rlimits),
        capabilities=None if kept is None or may_gain else tuple(map(CAPABILITIES.index, kept)),
        namespaces=tuple(name for name, is_own in own.items() if is_own),
        no_new_privs=not new_privileges,
    )


def _number(rlimit: Rlimit) -> int:
    if rlimit.name == "LOCKS":
        raise CannotStart("Linux no longer has an rlimit LOCKS")
    number: int = getattr(resource, f"RLIMIT_{rlimit.name}")
    return number
