"""Starts task processes in their cgroups, and records each before its program runs."""

import os

from trimast.agent.launcher.fork import Forker
from trimast.agent.launcher.journal import Journal, started_record
from trimast.agent.launcher.launch import Launch, StartFailure
from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import LaunchPhase, StartTask
from trimast.agent.launcher.mount_namespaces import MountNamespaces
from trimast.agent.launcher.namespaces import FIXED_SANDBOX
from trimast.agent.launcher.own_networks import OwnNetworks
from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.launcher.task_cgroups import TaskCgroups


class Starter:
    """Provides the cgroup and the network of each task, and forks its process.

    Attributes:
        networks: The networks of those with a loopback of their own.
    """

    def __init__(self, journal: Journal, cgroups: TaskCgroups) -> None:
        self._journal = journal
        self._cgroups = cgroups
        self._namespaces = MountNamespaces()
        self.can_mount = self._namespaces.can_mount
        self.can_mount_sandbox = self.can_mount and _create_mount_point()
        self.networks = OwnNetworks()
        self._forker = Forker(
            boot_id(), cgroups.enter, self._namespaces.choose_mounts, self.networks.find
        )

    def start_all(self, orders: list[StartTask]) -> list[Launch]:
        """Return a launch for each order, in phase FAILED if no process was started.

        Raises:
            OSError: The journal cannot be written.
        """
        launches: list[Launch] = []
        to_fork: list[StartTask] = []
        for order in orders:
            try:
                self._cgroups.create(order)
            except (OSError, ValueError) as error:
                failure = StartFailure.from_error(error, "its cgroup cannot be created: ")
                launches.append(_failed_launch(order, failure))
                continue
            to_fork.append(order)
        return launches + self._fork_all(to_fork)

    def _fork_all(self, orders: list[StartTask]) -> list[Launch]:
        if not orders:
            return []
        try:
            for order in orders:
                self.networks.acquire(order)
            launches = self._forker.fork_all(orders)
        except OSError as error:
            return [self._give_up(order, error) for order in orders]
        # The gate opens only after this: no task runs whose pid is not recorded.
        self._journal.append([started_record(launch) for launch in launches])
        self._forker.open_gate(len(launches))
        return launches

    def _give_up(self, order: StartTask, error: Exception) -> Launch:
        """Remove the cgroup of a task that has no process, and return its launch."""
        self._cgroups.discard(order)
        return _failed_launch(order, StartFailure.from_error(error))


def _failed_launch(order: StartTask, failure: StartFailure) -> Launch:
    reason, errno, start_error = failure
    log("start_failed", launch=order.launch, reason=reason)
    return Launch(
        order.launch, LaunchPhase.FAILED, reason=reason, errno=errno, start_error=start_error
    )


def _create_mount_point() -> bool:
    """Create `FIXED_SANDBOX`, and return whether it exists."""
    try:
        os.makedirs(FIXED_SANDBOX, exist_ok=True)
    except OSError as error:
        log("checkpoint_paths_vary", reason=str(error))
        return False
    return True
