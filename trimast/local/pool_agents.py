"""Stops the agents that the hook `local` has started, with their tasks.

The hook runs this module with the directory of the machine that it deletes.
"""

import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from trimast.local.processes import (
    KILL_WAIT_S,
    environment_of_children,
    keepers_under,
    launchers_under,
    servers_under,
    stop,
    tasks_left_under,
    wait_gone,
)
from trimast.process.modules import module_command

_NO_MASTER: Final = "127.0.0.1:1"
_CLEANUP_TIMEOUT_S: Final = 20.0


def stop_pool_agents(pools: Path, grace_s: float) -> list[str]:
    """Stop all agents in this directory. Stop their masters first, which would replace them.

    Returns:
        An error for each machine whose cleanup has failed.
    """
    stop(servers_under(pools), grace_s, signal.SIGUSR1)
    paths = [work_dir.parent for work_dir in pools.glob("*/work")]
    # The hook reserves the ports of a machine with a link to its directory.
    errors = [end_abandoned_tasks(path, grace_s) for path in paths if not path.is_symlink()]
    return list(filter(None, errors))


def end_abandoned_tasks(machine: Path, grace_s: float) -> str | None:
    """Kill the tasks of the dead agent with this directory. Return an error if some may remain.

    Only an agent can release their cgroups, containers and ports, so one is run in cleanup mode.

    Args:
        grace_s: The time between SIGTERM and SIGKILL.
    """
    remaining = [*keepers_under(machine), *launchers_under(machine), *tasks_left_under(machine)]
    if not remaining:
        return None
    # The agent would wait for each task's own grace period, which may exceed the timeout.
    stop(tasks_left_under(machine), grace_s)
    has_agent_succeeded = _run_cleanup_agent(machine)

    # A launcher exits when its agent has released the last task.
    launchers = wait_gone(launchers_under(machine), KILL_WAIT_S)
    stop([*launchers, *keepers_under(machine)], 0)
    if has_agent_succeeded and not launchers:
        return None
    return (
        f"the cleanup of {machine.name} has failed, so processes, cgroups or containers of its "
        f"tasks may remain; for the cause, see {machine / 'log'}"
    )


def _run_cleanup_agent(machine: Path) -> bool:
    """Run the machine's agent in cleanup mode, and return whether it has succeeded in time."""
    command = [
        *module_command("trimast.agent"),
        *("--recover", "cleanup", "--work-dir", str(machine.absolute() / "work")),
        *("--masters", _NO_MASTER, "--hostname", "127.0.0.1"),
        *("--http-host", "127.0.0.1", "--http-port", "0"),
    ]
    with (machine / "log").open("ab") as log:
        try:
            agent = subprocess.run(
                command,
                env=environment_of_children(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                timeout=_CLEANUP_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return False
    return agent.returncode == 0


if __name__ == "__main__":
    sys.exit(end_abandoned_tasks(Path(sys.argv[1]), KILL_WAIT_S))
