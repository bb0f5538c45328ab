"""Jobs that are submitted together share their files only if they need the same ones."""

from pathlib import Path

import pytest

from trimast.jobs.environments.sources import choose_for_command
from trimast.jobs.plan import make_plan
from trimast.jobs.request import parse_job


def test_arguments_do_not_tell_the_files_of_jobs_apart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "out").mkdir()

    def find_key(command: str) -> str:
        job = parse_job({"name": "fit", "command": command, "requirements": ["none"]})
        return make_plan(job, choose_for_command(job)).key

    assert find_key("echo 1") == find_key("echo 2") == find_key("echo out")
