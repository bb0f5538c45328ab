"""A file that stays behind gets a placeholder, unless the user has sent it or left it out."""

import io
import json
import os
import shlex
import sqlite3
import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, cast

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.clients.submission import prepare_submission
from tests.harness.clients.upload_sink import UploadSink
from trimast.cli.job.omitted_files import ask_about_omitted_file
from trimast.jobs import project_files
from trimast.jobs.answers import BadAnswers
from trimast.jobs.api import JobApi
from trimast.jobs.environments.sources import Sources
from trimast.jobs.placeholder_sample import encode_placeholders
from trimast.jobs.plan import Plan
from trimast.jobs.request import parse_job
from trimast.model.jobs.placeholder_files import DIRECTORIES_MAX, FILES_MAX
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST
from trimast.net.client.uploads import Upload

DATA = {"data/a.csv", "data/raw/b.csv"}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    root = tmp_path / "lab"
    files = {".gitignore": "data/\n*.pt\n", ".git/HEAD": "", "a.py": "pass"}
    write_files(root, files | dict.fromkeys(DATA, "1"))
    monkeypatch.chdir(root)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return root


class Submitted(UploadSink):
    """The files that the arguments of `trimast submit` send."""

    def __init__(self, line: str = "a.py") -> None:
        super().__init__()
        self._contents: dict[str, bytes] = {}
        job = prepare_submission("--requirements=none", *shlex.split(line), is_local=False).job
        body, summary = JobApi(self).prepare(job)
        self.sent = {file.name for file in summary.files} - {".gitignore", "a.py"}
        lists = [uri for uri in body.get("uris", ()) if uri["output_file"] == PLACEHOLDER_LIST]
        groups = json.loads(self._contents[lists[0]["value"]]) if lists else []
        self.remedies = {subject: remedy for subject, remedy, _ in groups}
        self.kinds = {path: kind for *_, found in groups for path, kind in found}
        self.placeholders = {path for path, kind in self.kinds.items() if kind != "directory"}

    def upload_all(
        self, uploads: Sequence[Upload], on_progress: Callable[[int], None] = lambda _bytes: None
    ) -> None:
        self._contents |= {upload.uri: b"".join(upload.read()) for upload in uploads}


@pytest.mark.parametrize(
    ("options", "answers", "sent", "placeholders"),
    [
        ("", "", set(), DATA),
        ("--file data", "", DATA, set()),
        ("--file data/raw", "", {"data/raw/b.csv"}, {"data/a.csv"}),
        ("--exclude data", "", set(), set()),
        ("--exclude raw", "", set(), {"data/a.csv"}),
        ("--outputs data", "", set(), set()),
        ("--outputs data/*.csv", "", set(), {"data/raw/b.csv"}),
        ("--checkpoint data", "", set(), set()),
        ("--cwd .", "", set(), set()),
        ("--service", "", set(), set()),
        ("--cron @daily", "send data/raw", {"data/raw/b.csv"}, set()),
        ("", "send data/\r\nsend gone", DATA, set()),
        ("", "# Patients.\nomit data", set(), set()),
        ("", "send data\nomit data/raw", {"data/a.csv"}, set()),
        ("", "send data # All.\nomit data/raw  # Patients.", {"data/a.csv"}, set()),
        ("", "send 'data'\nomit \"data/raw\" # Patients.", {"data/a.csv"}, set()),
        ("", "send data\nomit */b.csv", {"data/a.csv"}, set()),
        ("", "omit data\nsend data/raw", {"data/raw/b.csv"}, set()),
        ("", "omit data/raw\nsend ../private", set(), {"data/a.csv"}),
    ],
)
def test_a_file_is_sent_or_left_out_or_gets_a_placeholder(
    options: str, answers: str, sent: set[str], placeholders: set[str]
) -> None:
    write_files(Path(), {".trimast-answers": answers, "../private": "1"})
    submitted = Submitted(f"{options} a.py")
    assert (submitted.sent, submitted.placeholders) == (sent, placeholders)


@pytest.mark.parametrize("name", ["scan [1]", "scan #1"])
def test_an_answer_names_an_existing_path_literally(name: str) -> None:
    answers = f"send data\nomit data/{name}"
    write_files(Path(), {".trimast-answers": answers, f"data/{name}": "1"})
    assert Submitted().sent == DATA


def test_an_invalid_answer_is_named() -> None:
    Path(".trimast-answers").write_text("keep data")
    with pytest.raises(BadAnswers, match=r"answers:1: 'keep data' is not an answer"):
        Submitted()


def test_the_remedy_has_both_answers_and_only_options_that_are_safe() -> None:
    remedy = Submitted().remedies["data"]
    for part in ("`send data`", "--file data", "`omit data`", "--exclude data", ".trimast-answers"):
        assert part in remedy
    write_files(Path(), {".gitignore": "/data\n", "src/data/load.py": "pass"})
    assert "--exclude" not in Submitted().remedies["data"]


def test_each_kind_of_file_gets_its_kind_of_placeholder(project: Path) -> None:
    clutter = ("node_modules/m/i.js", "__pycache__/a.pyc", "x.egg-info/PKG", ".venv/pyvenv.cfg")
    write_files(project, {f"data/{name}": "1" for name in clutter})
    write_files(project, {".env": "A=1", "empty.pt": "", "tool.pt": "#!", "../disk/c": "1"})
    Path("tool.pt").chmod(0o755)
    Path("disk").symlink_to(project.parent / "disk")
    with closing(sqlite3.connect("data/runs")) as database:
        database.execute("create table runs(loss)")
    assert Submitted().kinds == {
        **dict.fromkeys((*DATA, ".env", "disk/c"), "file"),
        **dict.fromkeys(("data", "data/raw", "disk"), "directory"),
        "data/runs": "database",
        "empty.pt": "empty",
        "tool.pt": "program",
    }


def test_outside_a_project_the_neighbors_of_the_script_stay_behind(project: Path) -> None:
    (project / ".git").rename(project.parent / "old")
    write_files(project, {"a.py": "import b", "b.py": "pass", ".bashrc": "1", ".env": "A=1"})
    assert Submitted().placeholders == {*DATA, ".env"}
    assert Submitted("--file data/a.csv -- wc data/a.csv").placeholders == set()
    write_files(project, {".trimast-answers": "send data", "job.sh": "#!/bin/sh\n#SBATCH -c 1"})
    submitted = Submitted("job.sh")
    assert (submitted.sent, submitted.placeholders) == (DATA, {"a.py", "b.py", ".env"})


def test_an_engine_gets_placeholders_for_a_project_that_is_too_large(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(project_files, "IMPLICIT_ENTRIES_MAX", 2)
    write_files(project, {"src/b.py": "pass", "src/table.csv": "1"})
    plan = Plan(parse_job({}), Sources(project), is_engine=True).with_files()
    subjects = [subject for subject, *_ in json.loads(encode_placeholders(plan, ""))]
    assert subjects == ["data", "src/table.csv"]


def test_a_large_tree_gives_a_sample_of_each_directory_and_suffix(project: Path) -> None:
    write_files(project, {f"data/images/{number}.png": "1" for number in range(FILES_MAX - 1)})
    write_files(project, {f"data/z{number}/a": "1" for number in range(DIRECTORIES_MAX + 9)})
    write_files(project, {"data/images/labels.csv": "1"})
    submitted = Submitted()
    assert len(submitted.placeholders) == FILES_MAX
    assert len(submitted.kinds) == FILES_MAX + DIRECTORIES_MAX
    assert {*DATA, "data/images/labels.csv", "data/z0/a"} <= submitted.placeholders


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_a_terminal_gets_the_question_once(monkeypatch: pytest.MonkeyPatch) -> None:
    job = parse_job({"command": ["a.py"]})
    ended = cast("Any", {"failures": [{"reason": "file_omitted", "last_error_line": "data"}]})
    assert not ask_about_omitted_file(job, ended)
    monkeypatch.setattr(sys, "stdin", Terminal("what?\ns\n"))
    monkeypatch.setattr(sys, "stderr", Terminal())
    assert ask_about_omitted_file(job, ended)
    assert not ask_about_omitted_file(job, ended)
    assert Submitted().sent == DATA


KEYS = (
    *("credentials.json", "service-account.json", ".streamlit/secrets.toml", "kubeconfig"),
    *(".docker/config.json", "infra/terraform.tfstate", ".Renviron", ".vault-token", ".env"),
)


@pytest.mark.parametrize("options", ["", "--file .", "--project none --file ."])
def test_keys_stay_at_home(project: Path, options: str) -> None:
    write_files(project, dict.fromkeys(KEYS, "key"))
    os.symlink(".env", "settings")
    sent = Submitted(f"{options} -- true").sent
    assert sent.isdisjoint([*KEYS, ".git/HEAD"])
    assert "settings" not in sent or "none" not in options  # In a project, it stays a link.


def test_a_key_travels_under_its_own_name(project: Path) -> None:
    write_files(project, {".env": "key", ".ssh/id_rsa": "key"})
    assert Submitted("--file .env --file .ssh -- true").sent == {".env", ".ssh/id_rsa"}
