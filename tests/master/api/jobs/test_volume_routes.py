"""Volumes are listed and deleted over HTTP."""

import json
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from tests.harness.clients.served_cluster import ServedCluster
from trimast.cli.__main__ import cli
from trimast.master.server.agent_service import event_from_message
from trimast.model.agent_link import VolumesDestroyed
from trimast.model.disk_use import REPORTED_USERS_MAX
from trimast.protos.trimast.v1 import agent_link_pb2 as pb


def run(served: ServedCluster, command: str) -> Result:
    arguments = ["volume", *command.split(), "--master", served.address]
    return CliRunner().invoke(cli, arguments, input="n\n")


def test_a_volume_outlives_its_job_until_it_is_deleted(tmp_path: Path) -> None:
    with closing(ServedCluster(tmp_path)) as served:
        api = served.client.api
        served.core.submit(volumes=["db:data:10M"])
        served.finish("job.0.0")
        [row] = api.list("/v1/volumes")
        assert (row["name"], row["size_mib"], row["job"], row["task_id"]) == ("db", 10, "job", "")
        api.write("DELETE", "/v1/volumes/db", fence=row["fence"] + 1)
        assert list(api.list("/v1/volumes")) == [row]
        for _ in range(2):
            api.write("DELETE", "/v1/volumes/db", fence=row["fence"])
        assert list(api.list("/v1/volumes")) == []


@pytest.mark.parametrize(("option", "exit_code"), [("", 1), ("--agent {}", 0)])
def test_the_command_deletes_only_free_volumes_after_a_confirmation(
    tmp_path: Path, option: str, exit_code: int
) -> None:
    with closing(ServedCluster(tmp_path)) as served:
        served.core.submit(count=2, volumes=["db:data:10M"])
        served.finish("job.0.0")
        assert {"free", "used"} <= set(run(served, "list").output.split())
        for refused in ("--yes", "db --yes", "db typo --instance 0 --yes", "db --instance 0"):
            assert run(served, f"delete {refused}").exit_code != 0
        assert len(served.core.registry.job_volumes) == 2
        first = min(served.core.registry.job_volumes.values(), key=lambda volume: volume.key)
        served.lose(first.agent_id)
        result = run(served, f"delete db --instance 0 --yes {option.format(first.agent_id)}")
        assert result.exit_code == exit_code
        assert "its data stays until the agent returns" in result.output
        kept = f"db-{first.held.fence}"
        assert f"trimast volume fetch {kept} --instance 0" in result.output
        assert "given up" in run(served, "list").output
        assert run(served, f"delete --yes --agent {first.agent_id} --instance 0").exit_code != 0
        run(served, f"delete {kept} --yes")
        assert [key.number for key in served.core.registry.job_volumes] == [1]


def test_a_deletion_is_pending_until_the_agent_confirms_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.cli.job.volumes.DELETION_WAIT_S", 0)
    with closing(ServedCluster(tmp_path)) as served:
        served.core.submit(volumes=["db:data:1M"])
        served.finish("job.0.0")
        [volume] = served.core.registry.job_volumes.values()
        result = run(served, "delete db --yes")
        assert result.exit_code == 1
        assert f"db of instance 0 on {volume.agent_id} is not free yet" in result.output
        assert {"db", "deleting"} <= set(run(served, "list --deleting").output.split())
        link = served.core.leader.state.agents.link_of[volume.agent_id]
        served.core.feed(VolumesDestroyed(link.link_id, (volume.held,)))
        assert "no deletion is pending" in run(served, "list --deleting").output


def test_listings_show_what_the_agent_has_measured(tmp_path: Path) -> None:
    with closing(ServedCluster(tmp_path)) as served:
        served.core.submit(volumes=["db:data:1M"])
        [volume] = served.core.registry.job_volumes.values()
        assert json.loads(run(served, "list --json").stdout)[0]["used_bytes"] is None

        # The report is unsorted, too long and unprintable.
        message = pb.AgentMessage()
        disk = message.pong.machine.disk
        for volume_id in ("z", "y", volume.held.persistence_id):
            disk.volumes.add(volume_id=volume_id, used_bytes=90 << 20)
        for number in range(2 * REPORTED_USERS_MAX):
            disk.users.add(user=f"user\a{number}", used_bytes=number)
        link = served.core.leader.state.agents.link_of[volume.agent_id]
        served.core.feed(event_from_message(link.link_id, message))

        assert "90.0 MiB" in run(served, "list").output
        details = served.client.api.get(f"/v1/agents/{volume.agent_id}")
        assert details["volumes"][0]["used_bytes"] == 90 << 20
        users = [use["user"] for use in details["agent"]["disk_users"]]
        assert len(users) == REPORTED_USERS_MAX
        assert "".join(users).isprintable()
        served.lose(volume.agent_id)
        assert "unknown" in run(served, "list").output
