"""Decides which rights and resources a task's process loses before its program starts."""

import resource
from functools import lru_cache
from typing import Final

from agent.edge.containerizer.command_line import CannotStart
from agent.launcher.messages import Restrictions
from trimast.model.container import CAPABILITIES, ContainerInfo, Network, Rlimit

DEFAULT_CONTAINER: Final = ContainerInfo()


@lru_cache(64)  # Most tasks have the same settings as earlier ones.
def restrictions_of(
    container: ContainerInfo | None,
    *,
    is_root: bool,
    new_privileges: bool,
    own_ipc: bool = False,
    capabilities: tuple[str, ...] | None = None,
) -> Restrictions:
    """Return the restrictions for a task's process. Raises CannotStart.

    Args:
        is_root: The task runs as root, and can therefore have capabilities.
        new_privileges: Whether setuid programs like sudo work in the task.
        own_ipc: Give the task its own IPC namespace, regardless of what it requests.
        capabilities: The capabilities that the task keeps if it names none; None for all.
    """
    requested = container or DEFAULT_CONTAINER
    kept = (
        (capabilities if requested.capabilities is None else requested.capabilities)
        if is_root
        else ()
    )
    own = {
        "pid": requested.own_pids,
        "ipc": own_ipc or requested.own_ipc,
        "net": requested.network is Network.NONE,
    }
    # Without its bounding set, a setuid program could not gain the capabilities that it needs.
    may_gain = new_privileges and not is_root and requested.capabilities is None
    return Restrictions(
        rlimits=tuple(
            (_rlimit_number(rlimit), rlimit.soft, rlimit.hard) for rlimit in requested.rlimits
        ),
        capabilities=None if kept is None or may_gain else tuple(map(CAPABILITIES.index, kept)),
        namespaces=tuple(name for name, is_own in own.items() if is_own),
        no_new_privs=not new_privileges,
    )


def _rlimit_number(rlimit: Rlimit) -> int:
    if rlimit.name == "LOCKS":
        raise CannotStart("Linux no longer has an rlimit LOCKS")
    number: int = getattr(resource, f"RLIMIT_{rlimit.name}")
    return number
