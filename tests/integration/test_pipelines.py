"""Users of a cluster with certificates repeat pipelines, and order their jobs and services."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(tmp_path_factory.mktemp("pipelines"))) as cluster:
        _, for_agents = TOKEN.findall(cluster.set_up("init"))
        for _ in range(2):
            cluster.set_up("join", for_agents)
        for user in ("ada", "bob"):
            cluster.log_in(user, "developer")
        yield cluster


def show(cluster: JoinedCluster, name: str):
    return json.loads(cluster.run("job", "show", name, "--json", user="ada"))


def test_the_script_of_a_pipeline_runs_twice_for_each_user(cluster, tmp_path: Path) -> None:
    job_file = tmp_path / "fit.toml"
    job_file.write_text(
        'name = "fit"\nreplace = true\ninput_from = ["prep"]\ncommand = "cat inputs/prep/0/data"\n'
    )
    for user, value in (("ada", "one"), ("bob", "two"), ("ada", "three")):
        cluster.run("run", "--name", "prep", "--", "sh", "-c", f"echo {value} > data", user=user)
        assert cluster.run("submit", "--wait", str(job_file), user=user) == f"{value}\n"
    rows = json.loads(cluster.run("jobs", "--completed", "--json", user="ada"))
    names = {row["name"] for row in rows if row["name"].rpartition("/")[2].startswith("fit")}
    assert names == {"fit~1", "bob/fit", "fit"}
    assert cluster.run("logs", "fit~1", user="ada") == "one\n"
    assert cluster.run("logs", "fit", user="bob") == "two\n"
    program = (
        "from trimast.jobs import submit, wait_all\n"
        "jobs = [submit(f'echo {n}', name='fit', replace=True) for n in range(2)]\n"
        "wait_all(jobs)\n"
        "print([job.outputs()[0] for job in jobs])\n"
    )
    assert cluster.python(program, user="ada").strip() == str([b"0\n", b"1\n"])


def test_runs_of_one_name_keep_their_own_exit_codes(cluster: JoinedCluster) -> None:
    runs = [
        cluster.begin("run", "-n", "--name", "twin", "--", "sh", "-c", f"sleep 2; exit {code}")
        for code in (3, 4)
    ]
    for run in runs:
        run.communicate()
    assert [run.returncode for run in runs] == [3, 4]


def test_only_its_owner_triggers_a_cron_job(cluster: JoinedCluster) -> None:
    cluster.run("submit", "--name", "nightly", "--cron", "@yearly", "--", "echo", "ran", user="ada")
    assert "bob" in cluster.run("job", "trigger", "ada/nightly", user="bob", code=1)
    run = cluster.run("job", "trigger", "nightly", user="ada").strip()
    cluster.run("job", "wait", run, user="ada")
    assert cluster.run("logs", run, user="ada") == "ran\n"
    program = "from trimast.jobs import Job\nJob('nightly').trigger().wait()"
    cluster.python(program, user="ada")
    assert len(show(cluster, "nightly")["schedule"]["runs"]) == 2


def test_a_slurm_script_waits_for_its_begin(cluster: JoinedCluster, tmp_path: Path) -> None:
    script = tmp_path / "late.sh"
    script.write_text("#!/bin/sh\n#SBATCH --begin=now+1hour\ntrue\n")
    cluster.run("submit", "--name", "late", str(script), user="ada")
    assert "until its `begin`" in cluster.run("explain", "late", user="ada")
    cluster.run("submit", "--name", "late", "--begin", "now+3", "--wait", str(script), user="ada")


def test_a_service_starts_after_a_healthy_one_and_follows_the_agents(cluster, tmp_path) -> None:
    ready = tmp_path / "ready"
    job_file = tmp_path / "db.toml"
    job_file.write_text(
        'name = "db"\nservice = true\ncommand = "exec sleep 600"\n'
        f'[health]\ncommand = "test -e {ready}"\ndelay = "0s"\ninterval = "1s"\n'
    )
    cluster.run("submit", str(job_file), user="ada")
    service = ["submit", "--name", "logs", "--service", "--every-agent", "--after", "db"]
    service += ["--update-min-healthy-time", "1s", "--lost-after", "2s"]
    cluster.run(*service, "--", "sleep", "600", user="ada")
    assert "db (until it is healthy)" in cluster.run("explain", "logs", user="ada")
    ready.touch()

    def covers(count: int) -> bool:
        job = show(cluster, "logs")["job"]
        return (job["count"], job["healthy"]) == (count, count)

    assert eventually(lambda: covers(2))
    cluster.set_up("join", cluster.token("agent"))
    assert eventually(lambda: covers(3))
    cluster.run(*service, "--wait", "--", "sleep", "601", user="ada")
    before = show(cluster, "logs")["instances"]
    assert [row["version"] for row in before] == [2, 2, 2]
    cluster.run("agent", "drain", before[0]["agent_id"])
    assert eventually(lambda: covers(2))
    after = show(cluster, "logs")["instances"]
    assert [row["task_id"] for row in after] == [row["task_id"] for row in before[1:]]
