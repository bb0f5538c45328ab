"""A volume that is deleted while its agent is away is kept for a week after the agent's return."""

import pytest

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import SETTINGS
from trimast.master.registry.cluster.agents import RemoveAgent
from trimast.master.registry.job_commands.volume_commands import KEPT_MS, DeleteVolume
from trimast.master.registry.records import JobVolume
from trimast.model.ids import AgentId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.volumes import VolumeKey
from trimast.model.task_lifecycle import TaskState

OLD = AgentId("old")
HOUR_MS = 3_600_000


def delete(cluster: JobCluster, volume: JobVolume) -> None:
    cluster.decide(DeleteVolume(volume.key, volume.agent_id, volume.held.fence))
    cluster.settle(500)


def lose(cluster: JobCluster) -> None:
    cluster.disconnect(OLD)
    cluster.running[OLD].clear()
    cluster.wait(SETTINGS.agent_timeout_ms + 2 * SETTINGS.tick_ms)


def give_up() -> tuple[JobCluster, JobVolume]:
    cluster = JobCluster()
    cluster.connect(OLD)
    cluster.submit(name="db", service=True, volumes=["data:data:10M"])
    cluster.settle()
    cluster.connect("new")
    cluster.connect("spare")
    lose(cluster)
    delete(cluster, cluster.registry.job_volumes[VolumeKey("", "data", 0)])
    [kept] = cluster.registry.job_volumes_on(OLD)
    return cluster, kept


def is_doomed(cluster: JobCluster) -> bool:
    [record] = cluster.registry.volumes[OLD]
    return record.is_doomed


def test_the_week_begins_with_the_last_return_of_the_machine() -> None:
    cluster, kept = give_up()
    assert (kept.key.name, cluster.all_running) == (f"data-{kept.held.fence}", ["db.0.1"])
    assert sum(cluster.registry.volume_mib.values()) == 10
    for _ in range(2):
        cluster.skip(2 * KEPT_MS)
        cluster.connect(OLD)
        cluster.skip(HOUR_MS)
        cluster.skip(KEPT_MS - 2 * HOUR_MS)
        assert not is_doomed(cluster)
        lose(cluster)
    cluster.skip(HOUR_MS)
    cluster.connect(OLD)
    cluster.skip(HOUR_MS)
    cluster.skip(KEPT_MS)
    assert is_doomed(cluster)
    assert [key.name for key in cluster.registry.job_volumes] == ["data"]


def test_a_second_deletion_erases_it() -> None:
    cluster, kept = give_up()
    delete(cluster, kept)
    assert is_doomed(cluster)


def test_it_does_not_keep_a_dead_agent_from_being_removed() -> None:
    cluster, _ = give_up()
    cluster.decide(RemoveAgent(OLD))
    cluster.wait(3_000)
    assert OLD not in cluster.registry.agents
    assert [key.name for key in cluster.registry.job_volumes] == ["data"]


def test_a_job_that_takes_it_keeps_it_for_good() -> None:
    cluster, kept = give_up()
    cluster.connect(OLD)
    cluster.submit(volumes=[f"{kept.key.name}:data"])
    assert "job.0.0" in cluster.running[OLD]
    cluster.end("job.0.0", state=TaskState.FINISHED)
    for _ in range(3):
        cluster.skip(KEPT_MS)
    assert not is_doomed(cluster)


def test_a_single_batch_instance_can_take_the_volume_of_another_number() -> None:
    cluster = JobCluster()
    cluster.connect(OLD)
    cluster.submit(volumes=["data#2:data"])
    assert list(cluster.registry.job_volumes) == [VolumeKey("", "data", 2)]
    with pytest.raises(ValueError, match="only a batch job with one instance can take data#2"):
        job_from_fields({"command": "true", "count": 2, "volumes": ["data#2:data"]})
