"""The commands of the README and the tutorials print what is shown there, and their Python programs
run as they are, apart from addresses and names of programs."""

import os
import re
import subprocess
import sys
from doctest import ELLIPSIS, OutputChecker
from pathlib import Path
from typing import Final

import pytest

from trimast.local.cluster_file import ClusterFile

README: Final = Path(__file__).parents[2] / "README.md"
TUTORIALS: Final = README.parent / "docs" / "tutorials"


def output_of(program: str, cluster: ClusterFile) -> str:
    masters = ",".join(cluster.master_addresses)
    return subprocess.run(
        [sys.executable, "-c", re.sub(r"127\.0\.0\.1:\d+(,127\.0\.0\.1:\d+)*", masters, program)],
        env={**os.environ, "TRIMAST_MASTERS": masters},
        stdout=subprocess.PIPE,
        text=True,
        timeout=60,
        check=True,
    ).stdout


def blocks_of(page: Path, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", page.read_text(), re.DOTALL)


def session_of(page: Path) -> list[tuple[str, str]]:
    """Return each command with its output."""
    # Sessions on several machines are tested in tests/incident/test_getting_started.py.
    session = "".join(each for each in blocks_of(page, "console") if each.startswith("$ "))
    return re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", session, re.MULTILINE)


def without_chance(text: str) -> str:
    """Ports are different ones if another cluster runs on this machine."""
    text = re.sub(r"127\.0\.0\.1:\d+", "ADDRESS", text)
    text = re.sub(r"^echo-[0-9a-z]+$", "JOB", text, flags=re.MULTILINE)
    return re.sub(r"^m\d (led .*) \(pid \d+\)$", r"LEADER \1", text, flags=re.MULTILINE)


@pytest.mark.parametrize(
    "page",
    [README, pytest.param(TUTORIALS / "first-job.md", marks=pytest.mark.long)],
    ids=lambda page: page.stem,
)
def test_a_session_prints_what_its_page_shows(page: Path, tmp_path: Path) -> None:
    programs = Path(sys.executable).parent
    kept = {name: text for name, text in os.environ.items() if not name.startswith("XDG_")}
    environment = {**kept, "HOME": str(tmp_path), "PATH": f"{programs}:{os.environ['PATH']}"}

    def printed(command: str) -> str:
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=tmp_path,
            env=environment,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
        return done.stdout.replace(str(tmp_path), "/home/ann")

    session = session_of(page)
    assert session[-1][0].startswith("trimast down")
    try:
        for command, output in session:
            assert without_chance(printed(command)) == without_chance(output), command
    finally:
        printed("trimast down --delete || true")  # The session may have deleted it.


def test_a_sweep_is_repaired_and_tabulated_in_five_commands(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    page = TUTORIALS / "sweep.md"
    [script] = blocks_of(page, "python")
    (tmp_path / "train.py").write_text(script)
    environment = os.environ | {
        "TRIMAST_MASTERS": ",".join(shared_cluster.master_addresses),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    for (command, shown), code in zip(session_of(page), [1, 0, 0, 0, 0], strict=True):
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=tmp_path,
            env=environment,
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
        assert done.returncode == code, command
        expected = re.sub(r"done +\d\.\d+", "done ...", shown)
        assert OutputChecker().check_output(expected, done.stdout, ELLIPSIS), done.stdout


def test_a_map_returns_the_results_of_its_calls(shared_cluster: ClusterFile) -> None:
    [program] = blocks_of(README, "python")
    assert output_of(f"{program}\nprint(squares[-1])", shared_cluster) == "998001\n"


def test_a_framework_launches_a_task_and_prints_its_states(shared_cluster: ClusterFile) -> None:
    [framework] = blocks_of(TUTORIALS / "first-framework.md", "python")
    assert output_of(framework, shared_cluster).splitlines()[-1] == "hello finished"
