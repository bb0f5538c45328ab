"""A submission says which local data the job lacks, and repeats nothing that has not changed."""

import json
import os
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.clients.submission import prepare_submission
from tests.harness.clients.upload_sink import UploadSink
from trimast.cli.errors import InvalidUsage
from trimast.jobs.api import JobApi
from trimast.jobs.bundle import select_files
from trimast.jobs.environments.summary import Summary
from trimast.jobs.environments.summary_text import describe_news
from trimast.jobs.receipts import RECEIPT
from trimast.jobs.request import parse_job
from trimast.jobs.selection import ANSWERS


@pytest.fixture(autouse=True)
def local_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = {"lab/fit.sh": "true", "lab/data/a.csv": "1", "lab/results/old": "", "raw/b.csv": "2"}
    write_files(tmp_path, files | {"lab/.gitignore": "results\nlogs\n"})
    (tmp_path / "lab/logs").mkdir()
    monkeypatch.chdir(tmp_path / "lab")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def summarize(line: str, *, is_local: bool = False) -> Summary:
    job = prepare_submission("--requirements=none", *line.split(), is_local=is_local).job
    return JobApi(UploadSink()).prepare(job)[1]


@pytest.mark.parametrize(
    ("line", "path"),
    [
        ("-- cat data/a.csv", "data/a.csv"),
        ("-- fit.sh --input=data", "data"),
        ("--file data -- cat fit.sh data/a.csv", "fit.sh"),
        ("--project . -- cat ../raw/b.csv", "../raw/b.csv"),
        ("--project . -- ls results", "results"),
    ],
)
def test_an_unsent_file_gets_a_hint(line: str, path: str) -> None:
    Path(ANSWERS).write_text("omit data\nomit fit.sh\nomit results")
    hint = f"not sent with the job: {path}; to send a file, pass --file {path}"
    for _ in range(2):
        assert describe_news(summarize(line))[-1] == hint


@pytest.mark.parametrize("directory", ["raw", "lab/data"])
def test_an_absolute_path_gets_a_hint(tmp_path: Path, directory: str) -> None:
    assert summarize(f"--project . -- ls {tmp_path / directory}").unsent


@pytest.mark.parametrize(
    ("line", "is_local"),
    [
        ("-- cat data/a.csv", True),
        ("-- cat missing.py /etc/passwd /dev/null .", False),
        ("--file . -- cat ./data/a.csv", False),
        ("--project . -- ls data/a.csv logs", False),
        ("--cwd . -- cat data/a.csv", False),
        ("--image python -- cat data/a.csv", False),
        ("--name web --image python", False),
    ],
)
def test_a_file_that_the_job_may_have_gets_no_hint(line: str, is_local: bool) -> None:
    assert not summarize(line, is_local=is_local).unsent


def test_a_batch_script_travels_with_its_job() -> None:
    Path("fit.sh").write_text("#!/bin/sh\n#SBATCH -t 10\ntrue\n")
    Path(ANSWERS).write_text("omit data")
    assert summarize("fit.sh data/a.csv").unsent == ["data/a.csv"]


def test_a_notice_is_repeated_only_after_a_change() -> None:
    def list_topics() -> list[str]:
        return [line.partition(":")[0] for line in describe_news(summarize("--project . true"))]

    assert list_topics() == ["project", "left out"]
    Path("fit.sh").write_text("false")
    assert list_topics() == []
    Path(".env").touch()
    assert list_topics() == ["left out"]


@pytest.mark.parametrize(
    ("fields", "expected"), [({}, {"logs", "results"}), ({"volumes": ["v:results"]}, {"logs"})]
)
def test_ignored_directories_exist_empty(fields: dict[str, object], expected: set[str]) -> None:
    names = {entry.name for entry in select_files(parse_job(fields), Path.cwd()).entries}
    assert names - {".gitignore", "fit.sh", "data", "data/a.csv"} == expected


def test_the_python_path_inside_a_project_travels(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", f"/opt/tools:{Path.cwd()}/data")
    job = prepare_submission("--requirements=none", "--project=.", "true", is_local=False).job
    assert JobApi(UploadSink()).prepare(job)[0]["env"]["PYTHONPATH"] == "data"


@pytest.mark.parametrize("directory", ["svm", "."])
def test_fetched_results_are_sent_only_after_a_change(directory: str) -> None:
    write_files(Path(directory), {"0/model": "a", "1/model": "b"})
    stats = {path: os.stat(f"{directory}/{path}") for path in ("0/model", "1/model")}
    receipt = {path: ["svm", 0, True, s.st_size, s.st_mtime_ns] for path, s in stats.items()}
    Path(directory, RECEIPT).write_text(json.dumps(receipt))

    def list_sent() -> set[str]:
        names = {file.name for file in summarize("--project . true").files}
        return names - {".gitignore", "fit.sh", "data/a.csv"}

    assert list_sent() == set()
    Path(directory, "1/model").write_text("edited")
    assert list_sent() == {os.path.normpath(f"{directory}/1/model")}


@pytest.mark.parametrize("values", ["[1,2]", "0.1:1:0.1"])
def test_a_list_of_another_tool_is_refused(values):
    with pytest.raises(InvalidUsage, match="is not a list of values"):
        prepare_submission("--grid", f"n={values}", "--", "echo", "{n}")


@pytest.mark.parametrize("values", ["12:30:00", "[0-9],[a-z]", "(a+b),(a-b)"])
def test_values_that_only_resemble_such_a_list_are_accepted(values):
    prepare_submission("--grid", f"n={values}", "--", "echo", "{n}")


def test_a_placeholder_that_only_a_script_has_is_refused(tmp_path):
    script = tmp_path / "sweep.sh"
    script.write_text("echo {n}\n")
    with pytest.raises(InvalidUsage, match="is not replaced inside a script"):
        prepare_submission("--grid", "n=1,2", "--", "sh", str(script))
    script.write_text("echo $n | awk '{n}'\n")
    prepare_submission("--grid", "n=1,2", "--", "sh", str(script))
