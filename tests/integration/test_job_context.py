"""A job runs in its user's world, and is the same job from any clone."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.cluster.joined_cluster import PROGRAM_TIMEOUT_S, TOKEN, JoinedCluster
from tests.harness.conditions import eventually

BERLIN = "export TZ=Europe/Berlin LANG=de_CH.UTF-8; umask 077"
FILES = {
    ".gitignore": "data/\n",
    "total.py": "import glob\nprint(sum(int(open(p).read()) for p in glob.glob('data/*.csv')))",
    "job.sh": "#!/bin/sh\n#SBATCH -c 1\necho ${STEPS:-10}\n",
    "web.sh": "#!/bin/sh\necho $LANG ${TZ:-none} $(umask); exec sleep 600\n",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path_factory.mktemp("context"), in_process=True)
    try:
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        cluster.log_in("ada", "developer")
        yield cluster
    finally:
        cluster.close()


class Clone:
    """A checkout in which a user runs shell commands."""

    def __init__(self, cluster: JoinedCluster, directory: Path) -> None:
        self._cluster = cluster
        self.directory = directory

    def run(self, script: str, code: int = 0) -> str:
        """Return the stdout of a script that succeeds, or else its stderr."""
        inherited = self._cluster._environment("ada").items()
        variables = {name: value for name, value in inherited if not name.startswith("LC_")}
        functions = f'trimast() {{ {sys.executable} -P -m trimast.cli "$@"; }}'
        process = subprocess.run(
            ["sh", "-ec", f"{functions}; {script}"],
            cwd=self.directory,
            env=variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=PROGRAM_TIMEOUT_S,
            check=False,
        )
        assert process.returncode == code, process.stderr
        return process.stderr if code else process.stdout


@pytest.fixture
def clone(cluster: JoinedCluster, tmp_path: Path) -> Clone:
    write_files(tmp_path / "first", FILES | {"data/a.csv": "40", "data/b.csv": "2"})
    clone = Clone(cluster, tmp_path / "first")
    clone.run("git init -q; git add .; git -c user.name=a -c user.email=a@b commit -qm first")
    return clone


@pytest.mark.parametrize("options", ["", "--output log"])
def test_a_batch_job_gets_the_context_and_the_commit(clone: Clone, options: str) -> None:
    script = (
        "echo école | grep -i ÉCOLE | wc -l; date -d '2027-01-05 09:00' +%s;"
        " touch new; stat -c %a new *log 2>&- | uniq; echo $TRIMAST_COMMIT"
    )
    (clone.directory / "show.sh").write_text(script)
    commit = clone.run("git rev-parse HEAD").strip()
    output = clone.run(f"{BERLIN}; trimast run {options} show.sh")
    assert output.split() == ["1", "1799136000", "600", commit]


def test_a_job_keeps_the_c_locale_of_its_user(clone: Clone) -> None:
    assert clone.run("LANG=C trimast run -- sh -c 'printf é | wc -m'") == "2\n"


def test_data_and_variables_give_the_results_of_this_machine(clone: Clone) -> None:
    assert "--file data" in clone.run("trimast run total.py", code=2)
    assert clone.run("echo send data > .trimast-answers; trimast run total.py") == "42\n"
    assert clone.run("STEPS=1000 trimast run job.sh") == "1000\n"


def test_an_engine_asks_too(clone: Clone) -> None:
    (clone.directory / "fit.py").write_text(
        "import os, sys\nfrom trimast import jobs\n"
        "def count(_): return len(os.listdir('data')), os.getenv('SEED'), os.getenv('TZ')\n"
        "print(*jobs.map(count, [0], python=sys.executable))"
    )
    command = f"{BERLIN}; SEED=7 {sys.executable} fit.py"
    assert "send data" in clone.run(command, code=1)
    output = clone.run(f"echo send data > .trimast-answers; {command}")
    assert output == "(2, '7', 'Europe/Berlin')\n"


def test_a_second_clone_submits_the_same_jobs(cluster: JoinedCluster, clone: Clone) -> None:
    submit = (
        "trimast submit --name web --service web.sh 2>&1;"
        " trimast submit --name fit --constraint absent job.sh 2>&1"
    )
    assert "nothing has changed" not in clone.run(f"{BERLIN}; {submit}")
    assert eventually(lambda: cluster.run("logs", "web", user="ada") == "C.UTF-8 none 0022\n")
    clone.run("umask 002; git clone -q . ../second")
    second = Clone(cluster, clone.directory.with_name("second"))
    for name in FILES:
        os.utime(second.directory / name, (1, 1))
    assert second.run(submit).count("nothing has changed") == 2

    shutil.copy(second.directory / "job.sh", second.directory / "total.py")
    assert "nothing has changed" not in second.run(
        "trimast submit --name web --service web.sh 2>&1"
    )
    second.run("trimast submit --name fit --constraint absent job.sh", code=1)
    clone.run("STEPS=5 trimast submit --name fit --constraint absent job.sh", code=1)
    cluster.run("cancel", "web", "fit", user="ada")
