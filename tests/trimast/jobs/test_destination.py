"""`job fetch` and `logs --out` destroy nothing, and can be repeated."""

import errno
import os
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import Mock

import pytest

from tests.harness.clients.job_output import JOB, run
from tests.harness.clients.served_cluster import ServedCluster
from trimast.jobs import destination
from trimast.jobs.destination import Destination, Origin
from trimast.jobs.receipts import RECEIPT
from trimast.model.task_lifecycle import TaskState


def read_all(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize("command", ["fetch job", "fetch --partial job", "logs job --out"])
def test_another_job_overwrites_only_on_request(
    served: ServedCluster, tmp_path: Path, command: str
) -> None:
    target = tmp_path / "to"
    served.core.submit()
    served.finish("job.0.0", a="good")
    assert run(*command.split(), target).exit_code == 0
    before = read_all(target)
    JOB.forget()
    served.core.submit()
    served.finish("job.0.1", a="other", b="more")
    result = run(*command.split(), target)
    assert (result.exit_code, read_all(target)) == (1, before)
    assert "--overwrite" in result.stderr
    assert run(*command.split(), target, "--overwrite").exit_code == 0
    assert b"job.0.1\n" in read_all(target).values()


def test_a_retry_replaces_the_files_of_the_failure(served: ServedCluster, tmp_path: Path) -> None:
    served.core.submit()
    served.finish("job.0.0", TaskState.FAILED, a="half", core="dump")
    run("fetch", "job", tmp_path / "to")
    JOB.retry()
    served.core.wait(2_000)
    served.finish("job.0.1", a="whole")
    assert set(JOB.fetch(tmp_path / "to")) == set(read_all(tmp_path / "to/0"))
    assert (tmp_path / "to/0/a").read_text() == "whole"


def test_equal_files_need_no_receipt_and_edits_are_kept(
    served: ServedCluster, tmp_path: Path
) -> None:
    served.core.submit()
    served.finish("job.0.0", a="good")
    JOB.fetch(tmp_path / "to")
    (tmp_path / "to" / RECEIPT).write_text("[1]")
    JOB.fetch(tmp_path / "to")
    (tmp_path / "to/0/a").write_text("edited")
    with pytest.raises(FileExistsError, match="to/0/a"):
        JOB.fetch(tmp_path / "to")


def test_the_only_copy_of_a_lost_result_is_kept(served: ServedCluster, tmp_path: Path) -> None:
    served.core.submit()
    agent = served.agent_of("job.0.0")
    sandbox = served.finish("job.0.0", a="good", b="good")
    JOB.fetch(tmp_path / "to")
    before = read_all(tmp_path / "to")
    served.collect_garbage(agent, sandbox)
    assert run("fetch", "job", tmp_path / "to").exit_code == 1
    JOB.retry(lost=True)
    served.core.wait(100)
    served.finish("job.0.1", TaskState.FAILED, a="half")
    assert run("fetch", "job", tmp_path / "to").exit_code == 1
    assert read_all(tmp_path / "to") == before


def fetch_in_place(directory, *paths):
    job = {"name": "fit", "index": 1, "submitted_at_ms": 2**50, "is_service": False}
    with Destination(directory, job, overwrites=False, may_mix=False, is_in_place=True) as place:
        for path in paths:
            (place.staging / path).parent.mkdir(parents=True, exist_ok=True)
            (place.staging / path).write_text("new")
        place.commit(dict.fromkeys(paths, Origin(0, is_success=True)), {})


def test_results_follow_a_link_to_another_file_system(tmp_path):
    with TemporaryDirectory(dir="/dev/shm") as scratch:
        (tmp_path / "results").symlink_to(scratch)
        (tmp_path / "results/table").write_text("old")
        paths = ("results/table", "results/plots/loss", "summary")
        fetch_in_place(tmp_path, *paths)
        assert [(tmp_path / path).read_text() for path in paths] == 3 * ["new"]
        assert sorted(os.listdir(scratch)) == ["plots", "table"]


def test_a_failure_says_where_the_earlier_files_are(tmp_path, monkeypatch):
    (tmp_path / "table").write_text("old")
    monkeypatch.setattr(destination, "_replace", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    with pytest.raises(OSError, match="the earlier contents of") as raised:
        fetch_in_place(tmp_path, "table")
    assert Path(str(raised.value).split()[-1], "table").read_text() == "old"
