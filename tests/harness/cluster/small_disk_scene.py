"""A cluster with certificates, whose two users share an agent with a small disk."""

import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

from tests.harness.agent.container_node import real_rules
from tests.harness.cluster.joined_cluster import (
    TOKEN,
    JoinedCluster,
    read_agent_counter,
    response_to,
)
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import loop_disk
from tests.harness.faults.small_disks import small_disk
from trimast.model.units import MIB

GREEDY: Final = "mal"
MODEST: Final = "bob"
DISK_MIB: Final = 128
BLOCK_DISK_MIB: Final = 1024
DISK_INODES: Final = 16_000
CLEANUP_ROUNDS: Final = 8
_WORK_DIR: Final = "machine-2/agent/data"


class Scene:
    """An agent with a small disk, as its two users see it."""

    def __init__(self, cluster: JoinedCluster) -> None:
        self.cluster = cluster
        self.directory = cluster.directory
        self.work_dir = self.directory / _WORK_DIR
        self._owners: dict[str, str] = {}
        self._results: list[str] = []
        # A job on a full disk cannot report its progress in its output.
        self.markers = self.directory / "markers"
        self.markers.mkdir()
        self.markers.chmod(0o777)

    def submit(self, user: str, script: str, *options: str) -> str:
        """Submit a job, and return its name."""
        name = f"{user}-{len(self._owners) + 1}"
        self._owners[name] = user
        common = ("--name", name, "--cpus", "0.5", "--project", "none")
        self.cluster.run("submit", *common, *options, "--", "sh", "-c", script, user=user)
        return name

    def show(self, user: str, name: str) -> Any:
        master = self.cluster.address(self.cluster.machines[0])
        _, body = response_to(self.cluster, user, f"master {master}:5050 /v1/jobs/{name}")
        return json.loads(body)

    def has_finished(self, user: str, name: str) -> bool:
        return self.show(user, name)["job"]["ended_at_ms"] is not None

    def wait(self, user: str, name: str) -> None:
        has_finished = eventually(partial(self.has_finished, user, name))
        assert has_finished, self.cluster.run("explain", "job", name, user=user)

    def consume(self, script: str, *options: str) -> str:
        """Return the name of a greedy job once it has been stopped, or holds all that it got."""
        marker = self.markers / str(len(self._owners))
        name = self.submit(GREEDY, f"{script}; touch {marker}; exec sleep 600", *options)
        has_consumed = eventually(lambda: marker.exists() or self.has_finished(GREEDY, name))
        assert has_consumed, self.cluster.run("explain", "job", name, user=GREEDY)
        return name

    def stop_consuming(self, name: str) -> None:
        """Stop a greedy job. Only its volume is deleted, since no agent may do that by itself."""
        master = self.cluster.address(self.cluster.machines[0])
        response_to(self.cluster, GREEDY, f"master {master}:5050 /v1/jobs/{name}/cancel", {})
        self.wait(GREEDY, name)
        _, body = response_to(self.cluster, GREEDY, f"master {master}:5050 /v1/volumes")
        for volume in json.loads(body)["items"]:
            self.cluster.run("volume", "delete", volume["name"], "--yes", user=GREEDY)

    def finish(self, user: str, script: str) -> str:
        """Run a job that must succeed, and return its name."""
        name = self.submit(user, script)
        self.wait(user, name)
        details = self.show(user, name)
        assert details["job"]["state"] == "done", details["failures"]
        return name

    def add_result(self, size_bytes: int) -> None:
        name = self.finish(MODEST, f"head -c {size_bytes} /dev/zero > result && wc -c < result")
        self._results.append(name)

    def check_results(self, count: int | None = None) -> None:
        """Read the oldest results, which an agent would delete first, or by default all."""
        for name in self._results[:count]:
            size_bytes = int(self.cluster.run("logs", name, user=MODEST))
            with tempfile.TemporaryDirectory() as copy:
                # A complete fetch would release the result.
                self.cluster.run("job", "fetch", name, copy, "--file", "result", user=MODEST)
                [result] = Path(copy).rglob("result")
                assert result.read_bytes() == bytes(size_bytes)

    def read_free(self) -> int:
        return shutil.disk_usage(self.work_dir).free

    def leave_free(self, free_bytes: int, name: str = "foreign") -> None:
        """Let the file of another program grow until only this much is free."""
        with (self.work_dir / name).open("ab") as file:
            os.posix_fallocate(file.fileno(), file.tell(), max(1, self.read_free() - free_bytes))

    def wait_for_cleanup(self) -> None:
        """Wait until the agent has had enough rounds to measure and delete whatever it wants to."""
        last_round = self._count_cleanup_rounds() + CLEANUP_ROUNDS
        assert eventually(lambda: self._count_cleanup_rounds() >= last_round, every_s=0.5)

    def _count_cleanup_rounds(self) -> int:
        series = "trimast_agent_collector_rounds_total"
        return read_agent_counter(self.cluster, "admin", self.cluster.machines[1], series)

    def read_peak_memory_kib(self) -> int:
        pid = self.cluster.pid(self.cluster.machines[1], "agent")
        [peak] = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
        return int(peak)


@contextmanager
def start_scene(
    file_system: str = "",
    privileges: tuple[str, ...] = (),
    *,
    has_image_store: bool = False,
    disk_mib: int = BLOCK_DISK_MIB,
    has_default_limits: bool = False,
) -> Iterator[Scene]:
    """Start the cluster.

    Args:
        file_system: That of the agent's disk, which is a tmpfs by default.
        privileges: The command that limits the agent.
        has_image_store: Whether podman keeps its images on that disk, too.
        disk_mib: The size of a disk with a `file_system`.
        has_default_limits: Whether the reserve and the walks suit a real disk. No sandbox then
            has a limit of its own.
    """
    # Tasks share /tmp with the machine if the work directory is below it.
    with tempfile.TemporaryDirectory(prefix="trimast-test-", dir="/var/lib") as path:
        directory = Path(path)
        directory.chmod(0o755)
        (directory / "archives").mkdir()
        work_dir = directory / _WORK_DIR
        podman_args = real_rules().args
        if has_image_store:
            podman_args += (f"--root={work_dir}/store", f"--runroot={directory}/run")
        disk: AbstractContextManager[object]
        if file_system:
            disk = loop_disk(work_dir, disk_mib, file_system)
        else:
            disk = small_disk(work_dir, DISK_MIB, inodes=DISK_INODES)
        with (
            disk,
            closing(JoinedCluster(directory, separates_users=True, in_process=True)) as cluster,
        ):
            cluster.through = privileges
            cluster.agent_settings |= {
                "resources": "cpus:8;mem:4096;disk:1000",
                "podman_args": " ".join(podman_args),
                "fetcher_file_roots": [str(directory / "archives")],
            }
            if has_default_limits:
                cluster.agent_settings["sandbox_bytes_max"] = 0
            else:
                cluster.agent_settings["disk_reserve_bytes"] = 4 * MIB
                cluster.agent_settings["container_disk_watch_interval_ms"] = 100
            _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
            cluster.set_up("join", for_agents)
            cluster.log_in(GREEDY, "developer")
            cluster.log_in(MODEST, "developer")
            yield Scene(cluster)


@contextmanager
def restart_agent(scene: Scene) -> Iterator[None]:
    scene.cluster.kill(scene.cluster.machines[1], "agent")
    yield
    scene.cluster.revive(scene.cluster.machines[1], "agent")
