"""An instance stays with its volumes, and is their only writer."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.leader.services.replacements import can_move
from trimast.master.registry.access.ownership import validate_access
from trimast.master.registry.cluster.agents import DrainAgent, RemoveAgent
from trimast.master.registry.cluster.pools import has_data
from trimast.master.registry.job_commands.submission import JobAction, ScaleJob
from trimast.master.registry.job_commands.volume_commands import (
    ADOPTION_MS,
    AdoptVolumes,
    DeleteVolume,
)
from trimast.master.registry.jobs.volumes import can_claim, validate_claims, volumes_to_reconcile
from trimast.master.registry.records import Drain
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.master.views.jobs.explanations import explanation
from trimast.model.access import Grant, Level
from trimast.model.ids import AgentId, JobName
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState

WEB = JobName("web")
HOME = AgentId("a1")
OTHER = AgentId("a2")
NAMED: dict[str, Any] = {"count": 1, "volumes": ["db:data"]}
ON_HOST: dict[str, Any] = {"count": 1, "image": "db", "volumes": ["/srv/db:/data"]}


def deploy(fields: dict[str, Any]) -> JobCluster:
    """Return a cluster in which the service fills HOME, and two other agents are idle."""
    cluster = JobCluster()
    cluster.surge = "auto"
    cluster.connect(HOME, an_agent(cpus=1))
    cluster.deploy(**fields)
    cluster.settle()
    for name in (OTHER, "a3"):
        cluster.connect(name, an_agent(cpus=1))
    return cluster


def lose_home(cluster: JobCluster) -> None:
    cluster.disconnect(HOME)
    while cluster.registry.agents[HOME].is_reachable:
        cluster.wait(10_000)


def agents_of_starts(cluster: JobCluster) -> list[AgentId]:
    return [run.task.agent_id for run in cluster.started if run.task.name == "web.0"]


def explain(cluster: JobCluster, name: str = WEB) -> str:
    return "\n".join(explanation(cluster.leader.state, cluster.job(name)))


def a_deletion(cluster: JobCluster) -> DeleteVolume:
    [volume] = [each for each in cluster.registry.job_volumes.values() if not each.is_given_up]
    return DeleteVolume(volume.key, volume.agent_id, volume.held.fence)


def test_an_update_gets_the_same_volume_after_the_old_attempt_has_ended() -> None:
    cluster = deploy(NAMED)
    cluster.deploy("v2", **NAMED)
    for _ in range(50):
        cluster.settle(100)
        assert len(cluster.all_running) <= 1
    old, new = cluster.started
    assert old.options.mounts[0].volume_id
    assert new.options.mounts == old.options.mounts
    assert agents_of_starts(cluster) == [HOME, HOME]


@pytest.mark.parametrize("fields", [NAMED, ON_HOST])
def test_an_instance_waits_for_its_machine_and_goes_on_there(fields: dict[str, Any]) -> None:
    cluster = deploy(fields)
    lose_home(cluster)
    assert "web.0 waits for a1, which has its data" in explain(cluster)
    cluster.connect(HOME, an_agent(cpus=2))
    cluster.settle(5_000)
    assert agents_of_starts(cluster) == [HOME]
    assert cluster.all_running == ["web.0.0"]


@pytest.mark.parametrize("fields", [NAMED, ON_HOST])
def test_only_a_deletion_gives_up_the_data_of_a_dead_machine(fields: dict[str, Any]) -> None:
    cluster = deploy(fields)
    deletion = a_deletion(cluster)
    assert "is used by web.0.0" in str(cluster.decide(deletion))
    lose_home(cluster)
    assert "trimast volume delete --agent a1" in str(cluster.decide(RemoveAgent(HOME)))
    cluster.decide(deletion)
    cluster.wait(5_000)
    assert agents_of_starts(cluster) == [HOME, OTHER]
    cluster.decide(deletion)
    assert a_deletion(cluster).agent_id == OTHER


def test_a_full_cluster_leaves_the_room_of_a_crashed_instance() -> None:
    cluster = deploy(NAMED)
    cluster.submit(name="array", count=50)
    cluster.end("web.0.0", state=TaskState.FAILED)
    cluster.wait(5_000)
    assert list(cluster.running[HOME]) == ["web.0.1"]
    cluster.end("web.0.1", state=TaskState.FAILED)
    cluster.order(WEB, JobAction.CANCEL)
    cluster.wait(2_000)
    assert [task_id.partition(".")[0] for task_id in cluster.running[HOME]] == ["array"]


def test_neither_a_drain_nor_a_move_separates_an_instance_from_its_data() -> None:
    cluster = deploy(NAMED)
    assert not can_move(cluster.leader.state.jobs, cluster.job(WEB), 0)
    cluster.decide(DrainAgent(HOME, Drain(None)))
    cluster.settle(3_000)
    assert cluster.all_running == ["web.0.0"]
    assert "web.0 can run only on a1" in explain(cluster)


def test_a_second_job_gets_the_volume_after_a_scale_down() -> None:
    cluster = deploy(NAMED)
    cluster.submit(name="backup", **NAMED)
    backup = cluster.job("backup").info
    assert "web.0.0 may still be writing" in explain(cluster, "backup")
    assert not any(can_claim(cluster.registry, backup, 0, agent) for agent in (HOME, OTHER))
    cluster.decide(ScaleJob(WEB, 0))
    cluster.settle(2_000)
    assert list(cluster.running[HOME]) == ["backup.0.0"]
    assert cluster.started[1].options.mounts == cluster.started[0].options.mounts
    cluster.end("backup.0.0")
    assert has_data(cluster.registry, HOME)


def test_each_instance_has_its_own_volume_within_the_quota() -> None:
    cluster = deploy({**NAMED, "role": "team"})
    cluster.set_role("team", limit="disk:2500")
    cluster.decide(ScaleJob(WEB, 3))
    cluster.settle(2_000)
    assert len({run.options.mounts for run in cluster.started}) == 2
    assert "web.2 cannot get its volumes: the disk quota of role team" in explain(cluster)


def test_an_agent_is_not_told_to_create_a_volume_that_has_had_data() -> None:
    assert volumes_to_reconcile(deploy(NAMED).registry, HOME) == ()


def test_another_user_can_neither_delete_nor_mount_a_volume() -> None:
    cluster = deploy(NAMED)
    assert validate_access(cluster.registry, a_deletion(cluster), "eve", Grant(Level.DEVELOPER))
    assert validate_claims(cluster.registry, cluster.job(WEB).info, "eve")


def test_adopted_volumes_replace_none_and_survive_a_snapshot() -> None:
    cluster = deploy(NAMED)
    [key] = cluster.registry.job_volumes
    ids = tuple(found.held_since(999).persistence_id for found in (key, replace(key, number=1)))
    cluster.registry.restore = replace(cluster.registry.restore, is_held=True)
    for _ in range(2):
        cluster.decide(AdoptVolumes(OTHER, ids))
    decoder = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(cluster.registry)):
        decoder.take(chunk)
    volumes = decoder.state.job_volumes.values()
    homes = {(volume.key.name, volume.key.number): volume.agent_id for volume in volumes}
    assert homes == {("db", 0): HOME, ("db-999", 0): OTHER, ("db", 1): OTHER}
    assert decoder.state.volume_mib == cluster.registry.volume_mib


def test_the_copy_on_a_cloned_agent_does_not_replace_a_volume() -> None:
    cluster = deploy(NAMED)
    [volume] = cluster.registry.job_volumes.values()
    cluster.decide(AdoptVolumes(OTHER, (volume.held.persistence_id,)))
    lose_home(cluster)
    cluster.wait(5_000)
    assert agents_of_starts(cluster) == [HOME]


def test_an_instance_restarts_on_time_while_another_waits_for_its_machine() -> None:
    cluster = deploy(NAMED | {"count": 2})
    cluster.settle()
    lose_home(cluster)
    cluster.end("web.1.0")
    cluster.wait(2_000)
    assert "web.1.1" in cluster.all_running


def test_an_update_stops_only_the_instances_whose_larger_volumes_fit_together() -> None:
    cluster = JobCluster()
    cluster.connect(
        HOME,
        replace(
            an_agent(), resources=Resources.of({"cpus": 4_000, "mem": 4_096_000, "disk": 5_000_000})
        ),
    )
    cluster.deploy(count=2, volumes=["db:data:1G"])
    cluster.settle()
    cluster.deploy(
        "v2", count=2, volumes=["db:data:3G"], update={"max_parallel": 2, "max_unavailable": 2}
    )
    cluster.settle(5_000)
    assert cluster.count("v2") == 1
    assert len(cluster.all_running) == 2


def test_a_volume_that_is_reported_long_after_a_restore_attracts_no_instance() -> None:
    cluster = deploy(NAMED)
    [key] = cluster.registry.job_volumes
    cluster.now_ms += ADOPTION_MS
    cluster.decide(AdoptVolumes(OTHER, (replace(key, number=1).held_since(999).persistence_id,)))
    assert [found.name for found in cluster.registry.job_volumes] == ["db", "db-999"]
