"""Output of real tasks can be read while they run, and does not fill the disk."""

import asyncio
import json

import pytest
from click.testing import Result

from tests.harness import conditions
from tests.harness.clients.command import trimast
from tests.harness.cluster.launches import Launches
from tests.harness.cluster.local_cluster import StartCluster, invoke_on
from trimast.framework import SchedulerDriver, StatusReason, TaskState
from trimast.local.cluster_file import ClusterFile

MIB = 1024 * 1024


def bytes_on_disk(cluster: ClusterFile) -> dict[str, int]:
    runs = cluster.directory.glob("a1/slaves/*/frameworks/*/executors/*/runs/*/std*")
    return {path.name: path.stat().st_blocks * 512 for path in runs if path.is_file()}


@pytest.mark.long
def test_excess_output_does_not_fill_the_disk(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)

    async def story() -> None:
        launches = Launches()
        masters = cluster.master_addresses
        async with asyncio.timeout(100), SchedulerDriver(launches, "flood", masters) as driver:
            flood = "for i in 1 2 3 4 5 6 7 8 9 10; do yes x | head -c 40000000; sleep 0.6; done"
            await launches.run("flood", f"{flood}; echo the end; sleep 600")
            while True:
                await asyncio.sleep(0.5)
                to = ("--master", cluster.masters[0].http)
                last = await trimast("task", "logs", "flood", "--tail", "1", *to)
                if last.out == "the end\n":
                    break
            sizes = bytes_on_disk(cluster)
            assert "stdout.rotated.1" in sizes
            assert 35 * MIB < sum(sizes.values()) < 100 * MIB
            driver.kill("flood")
            assert (await launches.end()).state is TaskState.KILLED

    asyncio.run(story())


def test_a_task_that_exceeds_its_disk_is_killed(small_cluster: ClusterFile) -> None:
    async def story() -> None:
        launches = Launches()
        async with (
            asyncio.timeout(60),
            SchedulerDriver(launches, "disk", small_cluster.master_addresses),
        ):
            # At once: the usage may be measured at any time.
            line = "fallocate -l 9000000 file; sleep 600"
            await launches.run("much", line, disk_mib=8)
            end = await launches.end()
        assert (end.state, end.reason) == (
            TaskState.FAILED,
            StatusReason.CONTAINER_LIMITATION_DISK,
        )
        assert end.message == "Disk usage (8.6MB) exceeds quota (8.0MB)"

    asyncio.run(story())


@pytest.mark.long
def test_a_follower_misses_nothing_when_output_is_rotated(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)

    async def story() -> None:
        launches = Launches()
        masters = cluster.master_addresses
        async with asyncio.timeout(100), SchedulerDriver(launches, "follow", masters):
            line = "for i in $(seq 30); do seq -f %.0f 1 100000; sleep 0.3; done"
            await launches.run("talk", f"{line}; echo done")
            await conditions.until(lambda: bool(bytes_on_disk(cluster).get("stdout")))
            followed = await trimast(
                "task", "logs", "talk", "-f", "--master", cluster.masters[0].http
            )
        assert (followed.code, followed.err) == (0, "")
        once = "".join(f"{n}\n" for n in range(1, 100_001))
        assert followed.out == once * 30 + "done\n"
        assert "stdout.rotated.1" in bytes_on_disk(cluster)

    asyncio.run(story())


def test_files_of_a_sandbox_can_be_listed_and_read(shared_cluster: ClusterFile) -> None:
    target = shared_cluster.directory / "target"

    async def files(*arguments: str) -> Result:
        return await asyncio.to_thread(
            invoke_on, shared_cluster, "task", "files", "t 1", *arguments
        )

    async def story() -> None:
        launches = Launches()
        masters = shared_cluster.master_addresses
        async with asyncio.timeout(60), SchedulerDriver(launches, "look", masters):
            await launches.run("t 1", "mkdir -p 'a b'; echo deep > 'a b/ü&=%2e'; mkfifo f")
            assert (await launches.end()).state is TaskState.FINISHED
            listed = await files("--json")
            below = await files("a b")
            one = ("a b/ü&=%2e", "--download")
            fetched = await files(*one, str(target))
            shown = await files(*one, "-")
            out = await files("../..")
            fifo = await files("f", "--download", "-")
        names = {entry["name"]: entry["mode"][0] for entry in json.loads(listed.stdout)}
        assert names == {"a b": "d", "f": "p", "stdout": "-", "stderr": "-"}
        assert "ü&=%2e" in below.stdout
        assert (fetched.exit_code, target.read_text(), shown.stdout) == (0, "deep\n", "deep\n")
        assert (out.exit_code, fifo.exit_code) == (1, 1)
        assert "the agent returned 403" in out.stderr
        assert "not a regular file" in fifo.stderr

    asyncio.run(story())
