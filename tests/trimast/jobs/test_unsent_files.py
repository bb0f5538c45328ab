"""A submission names the local files among its arguments that the job does not get."""

from pathlib import Path

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.clients.submission import prepare_submission


@pytest.fixture(autouse=True)
def local_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    inline = "# /// script\n# dependencies = []\n# ///\n"
    write_files(tmp_path, {"fit.py": "pass", "inline.py": inline, "data/a.csv": "1"})
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("line", "path"),
    [
        ("-- python3 fit.py", "fit.py"),
        ("-- fit.py data/a.csv", "data/a.csv"),
        ("-- python3 inline.py data/a.csv", "data/a.csv"),
        ("--file data -- python3 fit.py data/a.csv", "fit.py"),
    ],
)
def test_an_unsent_file_gets_a_hint(
    capsys: pytest.CaptureFixture[str], line: str, path: str
) -> None:
    prepare_submission(*line.split(), is_local=False)
    hint = f"trimast: not sent with the job: {path}; to send a file, pass --file {path}\n"
    assert capsys.readouterr().err == hint


@pytest.mark.parametrize(
    ("line", "is_local"),
    [
        ("-- python3 fit.py", True),
        ("-- cat missing.py /etc/passwd data", False),
        ("--file . -- python3 ./fit.py", False),
        ("--project . -- cat fit.py", False),
        ("--cwd . -- python3 fit.py", False),
        ("--image python -- python3 fit.py", False),
        ("--name web --image python", False),
    ],
)
def test_a_file_that_the_job_may_have_gets_no_hint(
    capsys: pytest.CaptureFixture[str], line: str, is_local: bool
) -> None:
    prepare_submission(*line.split(), is_local=is_local)
    assert capsys.readouterr().err == ""
