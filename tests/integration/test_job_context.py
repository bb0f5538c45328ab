"""A job runs in its user's world, and is the same job from any clone."""

import json
import os
import shutil
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.cluster.joined_cluster import PROGRAM_TIMEOUT_S, TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.local.processes import launchers_under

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


def test_a_job_that_reads_omitted_data_fails_once_with_the_remedy(clone: Clone) -> None:
    (clone.directory / "wait.sh").write_text("cat data/a.csv; sleep 3600")
    error = clone.run("trimast run --name waits --retries 3 wait.sh", code=1)
    assert "it has read data/a.csv" in error
    [attempt] = json.loads(clone.run("trimast job attempts --json waits"))
    assert (attempt["reason"], attempt["last_error_line"]) == ("file_omitted", "data")
    assert "`send data`" in clone.run("trimast run -- sh -c 'cat data/* | wc -l'", code=1)
    assert clone.run("echo send data > .trimast-answers; trimast run total.py") == "42\n"


def test_a_job_whose_program_has_stayed_behind_fails_with_the_remedy(clone: Clone) -> None:
    shutil.copy("/bin/true", clone.directory / "data/tool")
    assert "it has read data/tool" in clone.run("trimast run -- data/tool", code=1)


def test_what_was_made_from_a_placeholder_is_not_offered_as_a_result(clone: Clone) -> None:
    error = clone.run("trimast run -- sh -c 'touch copy; cp data/a.csv copy'", code=1)
    assert "it has read data/a.csv" in error
    assert "job fetch" not in error


def test_old_output_is_no_obstacle_and_no_result(clone: Clone) -> None:
    command = "trimast run --fetch -- sh -c 'echo $N > data/a.csv; cat data/a.csv'"
    assert clone.run(f"N=1 {command}; N=5 {command}; cat data/*") == "1\n5\n5\n2"


@pytest.mark.parametrize("victim", ["agent", "launcher"])
def test_a_read_is_noticed_after_a_crash(cluster: JoinedCluster, clone: Clone, victim: str) -> None:
    gate = clone.directory.with_name("gate")
    script = f"echo ready; until test -e {gate}; do sleep 0.05; done; cat data/b.csv; rm {gate}"
    clone.run(f"trimast submit --name {victim} -- sh -c '{script}'")
    assert eventually(lambda: cluster.run("logs", "--partial", victim, user="ada") == "ready\n")
    machine = cluster.machines[-1]
    cluster.kill(machine, "agent")
    if victim == "launcher":
        for launcher in launchers_under(machine):
            os.kill(launcher.pid, signal.SIGKILL)
    gate.touch()
    if victim == "launcher":
        assert eventually(lambda: not gate.exists())
    cluster.revive(machine, "agent")
    assert "it has read data/b.csv" in clone.run(f"trimast job wait {victim}", code=1)


def test_variables_reach_the_task_and_no_disk(cluster: JoinedCluster, clone: Clone) -> None:
    assert clone.run("STEPS=1000 trimast run job.sh") == "1000\n"
    value = uuid.uuid4().hex
    script = f"MODEL={value} trimast run --name fit2 --time-limit 1h -- sh -c 'echo ${{#MODEL}}'"
    assert clone.run(script) == "32\n"
    assert value not in cluster.run("job", "show", "--json", "fit2", user="ada")
    files = (path for machine in cluster.machines for path in machine.rglob("*") if path.is_file())
    assert [path for path in files if value.encode() in path.read_bytes()] == []


def test_a_file_on_stdin_becomes_the_input(clone: Clone) -> None:
    clone.run("seq 3 > rows; trimast submit --wait --name counts -- wc -l < rows")
    assert clone.run("trimast logs counts") == "3\n"
    loop = "while read n; do trimast submit --wait --name n$n -- wc -l; done < rows"
    assert clone.run(f"{loop} >&2; trimast logs n1; trimast logs n3") == "0\n0\n"


def test_a_computed_path_of_stderr_erases_nothing(clone: Clone) -> None:
    script = "echo a; echo b > /dev/std$(echo out); echo c >&2; echo d > /dev/std$(echo err)"
    assert clone.run(f"trimast run -- sh -c '{script}' 2>log; tail -n 2 log") == "a\nb\nc\nd\n"


def test_an_engine_follows_the_same_rule(clone: Clone) -> None:
    (clone.directory / "fit.py").write_text(
        "import multiprocessing, os, sys\nfrom trimast import jobs\n"
        "def read(name): return int(open(f'data/{name}').read() or 0)\n"
        "def total(_):\n"
        "    with multiprocessing.Pool(2) as pool: parts = pool.map(read, os.listdir('data'))\n"
        "    return sum(parts), os.getenv('SEED'), os.getenv('TZ')\n"
        "print(*jobs.map(total, [0], python=sys.executable))"
    )
    command = f"{BERLIN}; SEED=7 {sys.executable} fit.py"
    assert "send data" in clone.run(command, code=1)
    output = clone.run(f"echo send data > .trimast-answers; {command}")
    assert output == "(42, '7', 'Europe/Berlin')\n"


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
