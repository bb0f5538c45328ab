"""The list of jobs has those that need attention."""

from contextlib import closing

from tests.harness.clients.served_cluster import ServedCluster
from trimast.model.task_lifecycle import TaskState


def test_a_failed_service_stays_listed(tmp_path):
    with closing(ServedCluster(tmp_path)) as served:
        served.core.submit(name="web", service=True, final_exit_codes=[3])
        served.core.submit(retries=0)
        served.core.end("web.0.0", "job.0.0", state=TaskState.FAILED, exit_code=3)
        rows = served.client.api.list("/v1/jobs")
        assert [(row["name"], row["state"]) for row in rows] == [("web", "failed")]
