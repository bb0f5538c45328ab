"""`job fetch` and `logs --out` destroy nothing, and can be repeated."""

from pathlib import Path

import pytest

from tests.harness.clients.job_output import JOB, run
from tests.harness.clients.served_cluster import ServedCluster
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
