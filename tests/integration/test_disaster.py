"""After the loss of all or most masters, the cluster continues from a backup or a survivor."""

import asyncio
import dataclasses
import json
from pathlib import Path

import pytest

from tests.harness.cluster.disasters import lose, recover, restore, trimast
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.long_task import TaskHolder, all_started, driver_for
from trimast.local.cluster_file import save
from trimast.local.lifecycle import cluster_in, revive
from trimast.local.processes import ProcessIdentity, is_alive

pytestmark = pytest.mark.long


async def all_gone(processes: dict[str, list[ProcessIdentity]]) -> None:
    while any(is_alive(m) for marks in processes.values() for m in marks):  # noqa: ASYNC110
        await asyncio.sleep(0.05)


def test_a_cluster_continues_from_a_backup(start_cluster: StartCluster, tmp_path: Path) -> None:
    cluster = start_cluster(masters=3, agents=2)
    backup = tmp_path / "registry.backup"

    async def story() -> None:
        holder = TaskHolder(3, cluster.directory / "before.ledger")
        late = TaskHolder(2, cluster.directory / "after.ledger")
        async with asyncio.timeout(90):
            async with driver_for(holder, cluster):
                processes = await all_started(holder)
                await asyncio.to_thread(
                    trimast, "backup", "--dir", str(cluster.directory), "--out", str(backup)
                )
                async with driver_for(late, cluster):
                    late_processes = await all_started(late)
                    lose(cluster, ["m1", "m2", "m3"])
                    await asyncio.to_thread(restore, cluster, backup)
                    holder.again.clear()
                    await revive(cluster.directory)
                    await holder.again.wait()
                    where = ("--dir", str(cluster.directory))
                    await asyncio.to_thread(trimast, "run", *where, "--", "true")
                    assert all(is_alive(m) for marks in late_processes.values() for m in marks)
                    # Tasks from after the backup are unknown to the masters, so agents kill them.
                    await asyncio.to_thread(trimast, "hold", "release", "--yes", *where)
                    await all_gone(late_processes)
                await asyncio.to_thread(
                    trimast, "run", "--dir", str(cluster.directory), "--", "echo", "new"
                )
                holder.assert_untouched(processes)
                assert len(processes) == 3

    asyncio.run(story())
    masters = json.loads(trimast("masters", "--dir", str(cluster.directory), "--json").stdout)
    # On a busy machine there may have been several leaders since.
    assert all(row["epoch"] > 1_000_000 for row in masters)
    assert all(row["commit_index"] > 1_000_000_000 for row in masters)


def test_a_survivor_continues_alone(start_cluster: StartCluster, tmp_path: Path) -> None:
    cluster = start_cluster(masters=3, agents=1)
    plan = tmp_path / "recovery.plan"
    data_dir = cluster.directory / "m1"

    async def story() -> None:
        holder = TaskHolder(2, cluster.directory / "long.ledger")
        async with asyncio.timeout(90), driver_for(holder, cluster):
            processes = await all_started(holder)
            lose(cluster, ["m2", "m3"])
            lose(cluster, ["m1"], data=False)
            await asyncio.to_thread(recover, data_dir, plan)
            now = cluster_in(cluster.directory)
            save(dataclasses.replace(now, masters=now.masters[:1]))
            holder.again.clear()
            await revive(cluster.directory)
            await holder.again.wait()
            await asyncio.to_thread(trimast, "run", "--dir", str(cluster.directory), "--", "true")
            holder.assert_untouched(processes)

    asyncio.run(story())


def test_a_running_master_may_be_inspected(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    for _ in range(3):
        trimast("run", "--dir", str(cluster.directory), "--", "true")
        found = json.loads(trimast("inspect", str(cluster.directory / "m1"), "--json").stdout)
        assert found["in_use"]
        assert found["sound"]
        assert found["identity"]["cluster_id"] == cluster.name
        assert found["registry"]["agents"] == {"active": 1}
