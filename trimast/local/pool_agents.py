"""Stops the agents that the hook `local` has started, with their tasks."""

import signal
from pathlib import Path
from typing import Final

from trimast.local.processes import keepers_under, servers_under, start_detached, stop, wait_gone

_NO_MASTER: Final = "127.0.0.1:1"


def stop_pool_agents(pools: Path, grace_s: float) -> None:
    """Stop all agents in this directory. Stop their masters first, which would replace them."""
    stop(servers_under(pools), grace_s, signal.SIGUSR1)
    for work_dir in pools.glob("*/work"):
        end_abandoned_tasks(work_dir.parent, grace_s)


def end_abandoned_tasks(machine: Path, grace_s: float) -> None:
    """End the tasks of the dead agent with this directory, if it has left any.

    Only an agent can release their cgroups, containers and ports, so one is run in cleanup mode.
    """
    if not any(keepers_under(machine)):
        return
    arguments = [
        *("--recover", "cleanup", "--work-dir", str(machine.absolute() / "work")),
        *("--masters", _NO_MASTER, "--hostname", "127.0.0.1"),
        *("--http-host", "127.0.0.1", "--http-port", "0"),
    ]
    agent = start_detached("trimast.agent", arguments, machine / "log")
    stop(wait_gone([agent], grace_s), 0)
