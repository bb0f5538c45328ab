"""Volumes are listed and deleted over HTTP."""

from contextlib import closing
from pathlib import Path

from click.testing import CliRunner, Result

from tests.harness.clients.served_cluster import ServedCluster
from trimast.cli.__main__ import cli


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


def test_the_command_deletes_only_free_volumes_after_a_confirmation(tmp_path: Path) -> None:
    with closing(ServedCluster(tmp_path)) as served:

        def run(command: str) -> Result:
            arguments = ["volume", *command.split(), "--master", served.address]
            return CliRunner().invoke(cli, arguments, input="n\n")

        served.core.submit(count=2, volumes=["db:data:10M"])
        served.finish("job.0.0")
        assert {"free", "used"} <= set(run("list").output.split())
        for refused in ("--yes", "db --yes", "db typo --instance 0 --yes", "db --instance 0"):
            assert run(f"delete {refused}").exit_code != 0
        assert len(served.core.registry.job_volumes) == 2
        assert run("delete db --instance 0 --yes").exit_code == 0
        assert [key.number for key in served.core.registry.job_volumes] == [1]
