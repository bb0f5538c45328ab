"""A listing of jobs has commands and errors only for those who may read them."""

from contextlib import closing
from pathlib import Path

from tests.harness.clients.job_output import EVE
from tests.harness.clients.served_cluster import ServedCluster
from trimast.model.jobs.choices import BATCH_ENTRY
from trimast.model.task_lifecycle import TaskState


def test_only_readers_of_the_output_see_the_command(tmp_path: Path) -> None:
    with closing(ServedCluster(tmp_path)) as cluster:
        cluster.core.submit(name="fit", command=["train", "a secret"], retries=0)
        cluster.finish("fit.0.0", TaskState.FAILED)
        [row] = cluster.client.api.list("/v1/jobs", completed=True, details=True)
        assert row["command"] == "train 'a secret'"
        assert row["error"]
        cluster.caller = EVE
        [row] = cluster.client.api.list("/v1/jobs", completed=True, details=True)
        assert row["command"] == ""
        assert row["error"] == cluster.core.job("fit").failures[-1].reason


def test_a_batch_script_is_listed_without_its_wrapper(tmp_path: Path) -> None:
    with closing(ServedCluster(tmp_path)) as cluster:
        cluster.core.submit(name="fit", command=[*BATCH_ENTRY, "sh", "fit.sh"])
        [row] = cluster.client.api.list("/v1/jobs", details=True)
        assert row["command"] == "sh fit.sh"
