"""Items, scripts and large tables get from the command line to real tasks unchanged."""

import random
import shutil
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import trimast
from tests.harness.conditions import eventually
from trimast.jobs import Job
from trimast.local.cluster_file import ClusterFile

SAVED_FILES = Path(__file__).parents[1] / "trimast/jobs/saved_files"


def submit(cluster: ClusterFile, name: str, *arguments: str) -> Job:
    masters = tuple(cluster.master_addresses)
    result = trimast(cluster, "submit", f"--name={name}", *arguments)
    assert result.returncode == 0, result.stderr
    return Job(name, masters)


@pytest.mark.parametrize("file", ["array-bom.sh", "array-crlf.sh"])
def test_a_batch_script_from_windows(
    shared_cluster: ClusterFile, tmp_path: Path, file: str
) -> None:
    options = (f"--cwd={tmp_path}", f"--output={tmp_path}/%a.out", "--wait")
    submit(shared_cluster, file.removesuffix(".sh"), *options, str(SAVED_FILES / file))
    outputs = [path.read_text() for path in sorted(tmp_path.glob("*.out"))]
    assert outputs == ["0\n", "1\n", "2\n"]


@pytest.mark.parametrize("project", ["none", "."])
def test_a_plain_script_from_windows(
    shared_cluster: ClusterFile, tmp_path: Path, project: str
) -> None:
    shutil.copy(SAVED_FILES / "plain-crlf.sh", tmp_path)
    result = trimast(
        shared_cluster, "run", "-n", f"--project={project}", "plain-crlf.sh", cwd=tmp_path
    )
    assert result.stdout == "8\n", result.stderr


def test_a_wrapped_command_gets_an_item_as_text(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    (tmp_path / "items").write_text("My File.txt\na b; echo hi\n")
    options = (f"--each-line={tmp_path}/items", "--wait", '--wrap=printf "[%s]" {}')
    job = submit(shared_cluster, "wrapped", *options)
    assert job.outputs() == {0: b"[My File.txt]", 1: b"[a b; echo hi]"}


@pytest.mark.timeout(300)
def test_100_000_rows_run(quorum: ClusterFile, tmp_path: Path) -> None:
    choose = random.Random(0).randrange
    rows = [f"{n},m{choose(99)},0.{choose(999)}1,{choose(9999)},{n % 7}" for n in range(100_000)]
    (tmp_path / "rows.csv").write_text("\n".join(["id,model,learning_rate,seed,fold", *rows]))
    line = "{id},{model},{learning_rate},{seed},{fold}"
    options = (f"--each-row={tmp_path}/rows.csv", "--project=none", "--max-parallel=1")
    job = submit(quorum, "rows", *options, "--", "sh", "-c", f"echo {line} >> {tmp_path}/out")
    try:
        eventually(lambda: job.progress.done >= 2)
        assert job.progress.count == len(rows)
        assert (tmp_path / "out").read_text().splitlines()[:2] == rows[:2]
        assert ",".join(map(str, job[99_999].parameters.values())) == rows[-1]
    finally:
        job.cancel()
