"""The examples of `run` and `submit` work on a local cluster, and on one from `trimast init`."""

import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.cluster.local_cluster import StartCluster
from trimast.cli.job.help_text import RUN_EXAMPLES, SUBMIT_EXAMPLES

pytestmark = pytest.mark.timeout(300)

ROOT: Final = Path(__file__).parents[2]
FILES: Final = {
    "fit.py": "print('fitted')\n",
    "inputs.txt": "b\na\n",
    "serve.py": "import os, signal; os.environ['PORT']; signal.pause()\n",
    "job.sh": "#!/bin/sh\n#SBATCH --time=5\ntrue\n",
}


class Shell:
    """The shell of a user of one cluster, who has no Python packages."""

    def __init__(self, home: Path, variables: dict[str, str]) -> None:
        self.directory = home / "work"
        write_files(home, {"bin/trimast": f'#!/bin/sh\nexec {sys.executable} -Pm trimast.cli "$@"'})
        (home / "bin/trimast").chmod(0o755)
        self._variables = {**variables, "PATH": f"{home}/bin:/usr/bin:/bin", "HOME": str(home)}

    def run(self, line: str, code: int = 0) -> str:
        result = subprocess.run(
            ["sh", "-c", line],
            cwd=self.directory,
            env=self._variables,
            input="exit\n" if "bash" in line else "",
            capture_output=True,
            text=True,
            check=False,
            timeout=120,
        )
        assert result.returncode == code, f"{line}\n{result.stdout}{result.stderr}"
        return result.stdout


@pytest.fixture(params=["local", "init"])
def shell(
    request: pytest.FixtureRequest, start_cluster: StartCluster, tmp_path: Path
) -> Iterator[Shell]:
    if request.param == "local":
        masters = ",".join(start_cluster(masters=1).master_addresses)
        yield Shell(tmp_path / "home", {"TRIMAST_MASTERS": masters})
        return
    with start_with_init(tmp_path) as cluster:
        yield log_in(cluster, "ann")


@contextmanager
def start_with_init(directory: Path) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(directory, in_process=True)) as cluster:
        cluster.agent_settings["resources"] = "cpus:2;mem:2048;ports:[31200-31299]"
        cluster.set_up("init", "--cluster", "prod")
        cluster.set_up("join", cluster.token("agent"))
        yield cluster


def log_in(cluster: JoinedCluster, user: str) -> Shell:
    shell = Shell(cluster.directory / user, {})
    shell.directory.mkdir()
    shell.run(f"echo {cluster.token('user', user, '--level', 'developer')} | trimast login -")
    return shell


def list_commands(page: str) -> list[str]:
    return re.findall(r"(?m)^(?:\$|\w+#) (.*)$", (ROOT / page).read_text())


def run_help_examples(shell: Shell) -> None:
    write_files(shell.directory, FILES)
    for example in RUN_EXAMPLES.values():
        assert shell.run(example), example
    for example in SUBMIT_EXAMPLES.values():
        shell.run(example.replace("submit", "submit --wait", 1))
    assert shell.run("trimast run --count 2 -- echo {}") == "0\n1\n"
    shell.run("trimast cancel web")


def run_first_examples(shell: Shell) -> None:
    """Run what the README and the first tutorials submit. Their other commands have own tests."""
    pages = ("README.md", "docs/tutorials/first-job.md", "docs/tutorials/production-quorum.md")
    commands = dict.fromkeys(command for page in pages for command in list_commands(page))
    for command in commands:
        if command.startswith(("trimast run", "trimast submit", "mkdir")):
            shell.run(command)
    shell.run("trimast job wait shout", code=2)
    assert shell.run("trimast logs shout.0") == "APPLE\n"


def run_sweep_in_a_project(shell: Shell) -> None:
    page = "docs/tutorials/sweep.md"
    [script] = re.findall(r"(?s)```python\n(.*?)```", (ROOT / page).read_text())
    write_files(shell.directory, {"train.py": script})
    sweep, _show, fix, retry, results = list_commands(page)
    shell.run(sweep.replace("--file train.py", ""), code=1)
    assert shell.run(results, code=1).count(" done ") == 4
    shell.run(f"{fix}; {retry}")
    assert shell.run(results).count(" done ") == 6


def run_sweep_of_the_readme(shell: Shell) -> None:
    session = r"project\$ (.*?)\nproject\$ (.*?)\n(.*?)```"
    [(sweep, results, shown)] = re.findall(session, (ROOT / "README.md").read_text(), re.DOTALL)
    shell.run(sweep)
    duration = re.compile(r"done +\S+")
    assert duration.sub("", shell.run(results)) == duration.sub("", shown)


def run_round_trip(shell: Shell) -> None:
    write_files(shell.directory, {".gitignore": "out\n", "out/old": "", "exp/table": "old"})
    line = "sh -c 'echo $0 > table; echo $0 > ../out/plot; touch ~/.history'"
    shell.run(f"cd exp; trimast run --project .. --fetch -- {line} 1")
    assert shell.run("cat exp/table out/plot; ls -A out") == "1\n1\nold\nplot\n"
    assert shell.run("cat .trimast-replaced/*/exp/table") == "old"
    shell.run(f"cd exp; trimast run --project .. -- {line} 2; echo edited > table")
    shell.run("cd exp; trimast job fetch last --in-place", code=1)
    shell.run("cd exp; trimast job fetch last --in-place --overwrite")
    assert shell.run("cat exp/table out/plot") == "2\n2\n"
    assert shell.run("sort .trimast-replaced/*/exp/table") == "edited\nold\n"
    assert not (shell.directory / ".history").exists()


def test_the_examples_succeed(shell: Shell) -> None:
    run_help_examples(shell)

    run_first_examples(shell)
    shell.run("git init -q")
    run_sweep_in_a_project(shell)
    run_sweep_of_the_readme(shell)
    run_round_trip(shell)


def follow_tutorials(shell: Shell) -> None:
    local = ("up", "kill-leader", "revive", "down")
    commands = list_commands("docs/tutorials/first-job.md")
    outputs = [shell.run(command) for command in commands if command.split()[1] not in local]
    assert outputs[-1] == "PLUM\n"
    page = "docs/tutorials/sweep.md"
    [script] = re.findall(r"(?s)```python\n(.*?)```", (ROOT / page).read_text())
    write_files(shell.directory, {"train.py": script})
    sweep, *others = list_commands(page)
    shell.run(sweep, code=1)
    assert list(map(shell.run, others))[-1].count(" done ") == 6


def test_two_users_follow_the_tutorials_at_the_same_time(tmp_path: Path) -> None:
    with start_with_init(tmp_path) as cluster, ThreadPoolExecutor() as pool:
        shells = [log_in(cluster, user) for user in ("ada", "eva")]
        list(pool.map(follow_tutorials, shells))
