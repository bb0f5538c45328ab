"""Volumes are listed and deleted over HTTP."""

from contextlib import closing
from pathlib import Path

from tests.harness.clients.served_cluster import ServedCluster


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
