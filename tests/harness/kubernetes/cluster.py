"""Runs a command beside a new Kubernetes cluster, and removes the cluster afterwards."""

import fcntl
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.harness.conditions import eventually
from tests.harness.kubernetes.images import save_images
from tests.harness.machines import cache
from tests.harness.machines.host import run
from tests.harness.machines.isolation import run_isolated

LOGS_VARIABLE: Final = "KUBERNETES_LOGS"
_STATE: Final = cache.CACHE / "kubernetes-state"
_INSTALL: Final = Path(__file__).with_name("install.sh")
_START: Final = Path(__file__).with_name("cluster.sh")


def find_cgroups() -> dict[str, Path]:
    """Return the parent cgroups of the nodes, below those of this process, by v1 controller."""
    cgroups: dict[str, Path] = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        hierarchy = controllers.removeprefix("name=")
        parent = Path(f"/sys/fs/cgroup/{hierarchy}{path}")
        if hierarchy and parent.exists():
            cgroups |= dict.fromkeys(hierarchy.split(","), parent / "trimast-kubernetes")
    return cgroups


def run_with_kubernetes(command: Sequence[str], logs: Path) -> int:
    """Return the exit code of the command. Concurrent runs wait for each other."""
    tools = cache.cached(f"kubernetes-{cache.digest(_INSTALL.read_text())}", _install)
    cgroups = find_cgroups()
    variables = [
        f"KUBERNETES_TOOLS={tools}",
        f"KUBERNETES_STATE={_STATE}",
        f"KUBERNETES_CGROUPS={' '.join(map(str, set(cgroups.values())))}",
        f"{LOGS_VARIABLE}={logs}",
    ]
    with _STATE.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        _clean_up(cgroups)  # The previous run may have been killed.
        try:
            _STATE.mkdir(mode=0o700)
            save_images(_STATE / "images.tar")
            _create_cgroups(cgroups)
            return run_isolated(["env", *variables, "bash", str(_START), *command])
        finally:
            _clean_up(cgroups)


def _install(directory: Path) -> None:
    run("bash", _INSTALL, directory)


def _create_cgroups(cgroups: dict[str, Path]) -> None:
    for cgroup in set(cgroups.values()):
        cgroup.mkdir()
    # A new cpuset accepts no process until it has CPUs and memory.
    cpuset = cgroups["cpuset"]
    for name in ("cpuset.cpus", "cpuset.mems"):
        (cpuset / name).write_text((cpuset.parent / name).read_text())
    (cpuset / "cgroup.clone_children").write_text("1")
    # Otherwise all nodes together would get the CPU time of one process on a busy machine.
    (cgroups["cpu"] / "cpu.shares").write_text("8192")


def _clean_up(cgroups: dict[str, Path]) -> None:
    def remove_cgroups() -> bool:
        for cgroup in cgroups.values():
            for descendant in sorted(cgroup.glob("**/"), reverse=True):
                descendant.rmdir()
        return True

    # After an interrupt, the kernel may still be killing the processes of the nodes.
    assert eventually(remove_cgroups, retry_on=(OSError,)), f"processes are left in {cgroups}"
    if _STATE.exists():
        shutil.rmtree(_STATE)
