"""However a command is spelled, its task sees the same files, directory and interpreter."""

import io
import os
import shlex
import sys
import tarfile
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.clients.submission import prepare_submission, run_instance
from tests.harness.clients.upload_sink import UploadSink
from trimast.agent.environments.activation import Activation
from trimast.cli.job.scripts import PreparedJob
from trimast.jobs.api import JobApi
from trimast.jobs.description import BadDescription
from trimast.jobs.request import parse_job

PROBE = "import os; print(open('config.txt').read(), os.environ['INTERPRETER'])"
BATCH = '#!/bin/bash -l\n#SBATCH -o /dev/stdout\ncd "$SLURM_SUBMIT_DIR"\nuv run t.py\n'


class JobSink(UploadSink):
    job: dict[str, Any]

    def write(self, method: str, path: str, body: Any = None, /, **_: Any) -> Any:
        self.job = body
        return {}


@pytest.fixture(autouse=True)
def sandbox(project: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    files = {"exp/config.txt": "inner", "exp/t.py": PROBE, "exp/job.sbatch": BATCH}
    write_files(project, {"config.txt": "top", ".venv/pyvenv.cfg": "", **files})
    monkeypatch.chdir("exp")
    return project.parent / "sandbox"


def submit(line: str, sandbox: Path) -> dict[str, Any]:
    """Return the submitted job, after extracting its files."""
    sink = JobSink()
    JobApi(sink).submit(prepare_submission(*shlex.split(line), is_local=False).job.to_fields())
    for uri in sink.job["uris"]:
        if isinstance(uri, dict) and uri.get("extract", True):
            with tarfile.open(fileobj=io.BytesIO(sink.stored[uri["value"]])) as tar:
                tar.extraction_filter = lambda member, _: member
                tar.extractall(sandbox)
    return sink.job


def test_uv_run_selects_extras(project: Path, sandbox: Path) -> None:
    settings = '[project]\nname = "app"\nversion = "1"\noptional-dependencies.gpu = ["beta"]'
    write_files(project, {"pyproject.toml": settings})
    for options in ("--extra gpu", "-q --extra=gpu --no-default-groups"):
        job = submit(f"-- uv run {options} t.py --extra 1", sandbox)
        assert job["command"] == ["python3", "t.py", "--extra", "1"]
        assert job["provenance"]["packages"] == ["beta==2.0"]
    assert "gpu" in submit("--requirements none -- uv run --extra gpu t.py", sandbox)["command"]


def test_every_spelling_runs_in_the_same_place(project: Path, sandbox: Path) -> None:
    venv = project.parent / "built"
    for name in ("bin/python", "bin/python3"):
        write_files(venv, {name: f'#!/bin/sh\nINTERPRETER=built exec {sys.executable} -S "$@"'})
        (venv / name).chmod(0o755)
    lines = [
        "--outputs out t.py",
        "python3 -c 'import t'",
        f"--env PYTHONPATH={project} python3 -m exp.t",
        f"python3 {project}/exp/t.py",
        "uv run --frozen t.py",
        "poetry run python t.py",
        "../.venv/bin/python t.py",
        "sh -c 'uv sync -q && uv run -m t'",
        "sh -c '. ../.venv/bin/activate && ../.venv/bin/python t.py'",
        "job.sbatch",
    ]
    for number, line in enumerate(lines):
        job = submit(line, sandbox / str(number))
        assert job["environment"], line
        assert str(project) not in str([job["command"], job.get("env")]), line
        job["env"] = Activation("", str(venv), ()).apply({"PATH": os.defpath, **job.get("env", {})})
        result = run_instance(PreparedJob(parse_job(job), [], ""), sandbox / str(number))
        assert result.stdout.endswith("inner built\n"), (line, result.stderr)


def test_paths_are_relative_to_the_subdirectory(project: Path, sandbox: Path) -> None:
    write_files(project.parent, {"model.bin": "weights"})
    paths = "--input-from a --volume v:state --uri http://localhost/x.csv --file ../../model.bin"
    job = submit(f"--outputs '*.pt' --outputs ../log --gang {paths} t.py", sandbox)
    assert job["outputs"] == ["exp/*.pt", "log"]
    assert (sandbox / "exp/model.bin").read_text() == "weights"
    for name in ("inputs", "state", "x.csv", "hostfile"):
        assert (sandbox / "exp" / name).resolve() == sandbox / name


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("--volume nb:tools true", "--exclude tools"),
        ("uv run --with beta t.py", "--requirements"),
        ("sh -c 'uv run --extra gpu t.py'", "give Trimast --extra"),
    ],
)
def test_a_job_that_would_differ_is_refused(sandbox: Path, line: str, remedy: str) -> None:
    with pytest.raises(BadDescription, match=remedy):
        submit(line, sandbox)


@pytest.mark.parametrize("line", ["/usr/bin/python3 t.py", "bash -lc 'python3 t.py'"])
def test_an_interpreter_of_the_agent_causes_a_warning(
    sandbox: Path, caplog: pytest.LogCaptureFixture, line: str
) -> None:
    submit(line, sandbox)
    assert "may select a Python of the agent" in caplog.text


@pytest.mark.parametrize("tool", ["pdm", "pipenv"])
def test_the_settings_of_a_launcher_are_not_silently_dropped(project: Path, tool: str) -> None:
    files = {
        "pyproject.toml": '[tool.pdm.scripts]\n_.env_file = ".env"\ntest = "pytest -x"',
        "Pipfile": '[scripts]\ntest = "pytest -x"',
        ".env": "RATE=3",
    }
    write_files(project, files)
    sandbox = project.parent / "sandbox"
    with pytest.raises(BadDescription, match="stands for: pytest -x"):
        submit(f"--requirements beta {tool} run test slow", sandbox)
    with pytest.raises(BadDescription, match=f"the variables that `{tool} run` loads"):
        submit(f"--requirements beta sh -c '{tool} run python t.py'", sandbox)
