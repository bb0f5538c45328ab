"""Batches of jobs on a cluster with TLS, several users and failovers."""

import json
from collections.abc import Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.jobs import groups
from trimast.jobs.api import JobApi
from trimast.jobs.batches import submit_in_batches
from trimast.jobs.description import new_name
from trimast.jobs.watched_files import WatchedFiles
from trimast.model.jobs.names import BATCH_JOBS_MAX
from trimast.net.client.api_client import ApiClient, _Write
from trimast.net.errors import Conflict, Denied, InvalidRequest, NotFound

WAITS = {"command": "true", "cpus": 999}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path_factory.mktemp("batches"), in_process=True)
    try:
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_masters)
        cluster.set_up("join", for_masters)
        cluster.set_up("join", for_agents)
        for user in ("ada", "bob"):
            cluster.log_in(user, "developer")
            cluster.run("grant", user, "developer", "--roles", "research")
        cluster.log_in("eve", "viewer")
        yield cluster
    finally:
        cluster.close()


def connect(cluster: JoinedCluster, user: str) -> ApiClient:
    addresses = [f"{cluster.address(machine)}:5050" for machine in cluster.machines[:3]]
    return ApiClient(addresses, 60, cluster.directory / "users" / user / "prod")


def write_lines(path: Path, jobs: list[dict[str, Any]]) -> str:
    path.write_text("".join(f"{json.dumps(job)}\n" for job in jobs))
    return str(path)


def test_each_job_gets_the_outcome_of_a_single_submission(cluster: JoinedCluster) -> None:
    service = {"name": "web", "service": True, "count": 0}
    jobs: list[dict[str, Any]] = [
        {**WAITS, "name": "first", "count": 2},
        {**WAITS, "name": "second", "after": ["first_1"]},
        {**WAITS, "name": "first", "count": 2},
        {**WAITS, "name": "early", "after": ["late"]},
        {**WAITS, "name": "late"},
        {**service, "command": "one"},
        {**service, "command": "two"},
        {**WAITS, "name": "secret", "secrets": ["missing"]},
        {**WAITS, "name": "foreign", "role": "finance"},
    ]

    def submit(user: str) -> list[object]:
        with connect(cluster, user) as api:
            return [
                type(outcome)
                if isinstance(outcome, Exception)
                else (outcome["version"], outcome["is_changed"])
                for outcome in submit_in_batches(JobApi(api), jobs)
            ]

    new = (1, True)
    own_names = [new, new, (1, False), InvalidRequest, new]
    assert submit("ada") == [*own_names, new, (2, True), InvalidRequest, Denied]
    assert submit("bob") == [*own_names, Conflict, Conflict, InvalidRequest, Denied]
    assert submit("eve") == [Denied] * len(jobs)
    assert eventually(lambda: "submit job second" in cluster.run("audit"))


def test_the_command_names_the_line_of_each_refused_job(
    cluster: JoinedCluster, tmp_path: Path
) -> None:
    jobs: list[dict[str, Any]] = [
        {"name": "good", "command": "true"},
        {"name": "bad", "command": "true", "cpus": -1},
    ]
    path = write_lines(tmp_path / "jobs.jsonl", jobs)
    error = cluster.run("submit", path, user="ada", code=1)
    assert "jobs.jsonl:2: bad: cpus" in error
    assert "1 of 2" in error
    cluster.run("job", "wait", "good", user="ada")
    Path(path).write_text('{"name": "unsent", "command": "true"}\n\n{"command"\n')
    assert "jobs.jsonl:3: invalid JSON" in cluster.run("submit", path, user="ada", code=2)
    cluster.run("job", "show", "unsent", user="ada", code=1)


def test_common_files_are_uploaded_once(cluster: JoinedCluster) -> None:
    program = """
from pathlib import Path
from trimast import jobs
from trimast.net.client.api_client import ApiClient

uploads = []
upload_all = ApiClient.upload_all
ApiClient.upload_all = lambda *arguments: uploads.append(upload_all(*arguments))
for name in "ab":
    Path(name).write_text(name)
given = [{"command": f"cat {n}; echo {i}", "files": [n]} for i, n in enumerate("aaba")]
try:
    jobs.submit_all([*given, {"command": "true", "files": ["missing"]}])
except jobs.SubmissionFailed as failure:
    *accepted, error = failure.outcomes
jobs.wait_all(accepted)
print(len(uploads), isinstance(error, ValueError), *(job.outputs()[0].decode() for job in accepted))
"""
    assert cluster.python(program, user="bob").split() == ["2", "True", "a0", "a1", "b2", "a3"]


def test_a_repeated_batch_does_not_run_forgotten_jobs_again(
    cluster: JoinedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts = _Write()
    monkeypatch.setattr("trimast.net.client.api_client._Write", lambda: attempts)
    body = {"jobs": [{"name": name, "command": "true"} for name in ("once", "also")]}
    with connect(cluster, "ada") as api:
        first = api.write("POST", "/v1/job-batches", body)["outcomes"]
        JobApi(api).wait(["once", "also"])
        cluster.python("from trimast.jobs import Job; Job('once').forget()", user="ada")
        for attempts.is_withdrawn in (False, True):
            repeated = api.write("POST", "/v1/job-batches", body)["outcomes"]
            assert repeated == first
        with pytest.raises(NotFound):
            api.get("/v1/jobs/once")
        with pytest.raises(Conflict, match="different request"):
            api.write("POST", "/v1/job-batches", {"jobs": body["jobs"] * 2})


def test_a_killed_leader_neither_loses_nor_repeats_a_job(
    cluster: JoinedCluster, tmp_path: Path
) -> None:
    leader = cluster.leader()
    # A second effect would show as a job without a change, or as a further version.
    jobs: list[dict[str, Any]] = []
    for number in range(500):
        jobs.append({"command": "many", "cpus": 999})
        jobs.append({"name": "updated", "service": True, "count": 0, "command": f"serve {number}"})
    path = write_lines(tmp_path / "jobs.jsonl", jobs)
    with connect(cluster, "ada") as api:
        with cluster.begin("submit", path, user="ada") as process:
            assert eventually(lambda: api.get("/v1/jobs", name="many-*", limit=1)["items"], 60)
            cluster.kill(leader)
            output, errors = process.communicate()
        assert process.returncode == 0, errors
        assert "nothing has changed" not in errors
        listed = [row["name"] for row in api.list("/v1/jobs", name="many-*")]
        assert sorted(listed) == sorted(output.split()[::2])
        assert api.get("/v1/jobs/updated")["job"]["version"] == 500
    cluster.revive(leader)


def test_an_interrupt_does_not_hide_jobs_that_were_sent(cluster: JoinedCluster) -> None:
    def describe() -> Iterator[dict[str, Any]]:
        yield from ({**WAITS, "name": f"sent-{n:03}"} for n in range(BATCH_JOBS_MAX + 1))
        raise KeyboardInterrupt

    outcomes: list[object] = []
    with connect(cluster, "bob") as api:
        with pytest.raises(KeyboardInterrupt):
            outcomes.extend(submit_in_batches(JobApi(api), describe()))
        assert len(outcomes) == len(list(api.list("/v1/jobs", name="sent-*"))) == BATCH_JOBS_MAX


def test_an_interrupted_submit_all_names_its_jobs(cluster, monkeypatch):
    prepare = JobApi.prepare
    calls = count()

    def interrupt(client, job):
        if next(calls) > BATCH_JOBS_MAX:
            raise KeyboardInterrupt
        return prepare(client, job)

    monkeypatch.setattr(JobApi, "prepare", interrupt)
    with connect(cluster, "bob") as api:
        monkeypatch.setattr(groups, "connect", lambda _masters: JobApi(api))
        with pytest.raises(KeyboardInterrupt) as raised:
            groups.submit_all([{**WAITS, "labels": {"cut": "1"}}] * 2 * BATCH_JOBS_MAX)
        names = [row["name"] for row in api.list("/v1/jobs", label=["cut"])]
    assert sorted(job.name for job in raised.value.outcomes) == sorted(names)
    assert f"{BATCH_JOBS_MAX} of {2 * BATCH_JOBS_MAX} jobs" in raised.value.__notes__[0]


def test_jobs_wait_in_the_order_of_their_batch(cluster: JoinedCluster) -> None:
    jobs = [{**WAITS, "name": f"step{number}"} for number in (9, 10, 11, 3, 2, 1, 4)]
    jobs += [{**WAITS, "name": new_name("unnamed")} for _ in range(30)]
    with connect(cluster, "ada") as api:
        outcomes = submit_in_batches(JobApi(api), jobs)
        places = [(each["index"], each["name"]) for each in outcomes if isinstance(each, dict)]
    assert len(places) == len(jobs)
    assert places == sorted(places)  # This is the order of the queue.
    unnamed = [name for _, name in places[-30:]]
    assert unnamed == sorted(unnamed)  # So they need not wait for each other's commits.


@pytest.mark.parametrize(
    "job",
    [
        {"command": "./fit config.json"},
        {"command": ["./fit", "--config=config.json"]},
        {"command": "./fit", "files": [Path("config.json")]},
        {"command": "./fit", "files": "config.json"},
    ],
)
def test_jobs_do_not_all_get_the_last_contents_of_a_file(job, tmp_path, monkeypatch):
    def generate():
        for rate in (1, 2):
            Path("config.json").write_text(str(rate))
            yield job

    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValueError, match=r"jobs\[0\]: config.json has changed"):
        groups.submit_all(generate())


def watch(*steps, **job):
    watched = WatchedFiles()
    for position, step in enumerate(steps):
        step()
        watched.add(position, {"command": ["python", "fit.py"], **job})
    watched.check_unchanged()


@pytest.mark.parametrize("marker", ["pyproject.toml", "run/fit.py"])
@pytest.mark.parametrize("texts", [("1", "10"), ("1\n", "2\n"), ("1\n", "20\n")])
def test_a_rewritten_file_of_the_project_is_noticed(marker, texts, tmp_path, monkeypatch):
    (tmp_path / "run").mkdir()
    (tmp_path / marker).touch()
    monkeypatch.chdir(tmp_path / "run")
    settings = (tmp_path / marker).with_name("settings.py")
    with pytest.raises(ValueError, match=r"jobs\[0\]: (../)?settings.py has changed"):
        watch(*(partial(settings.write_text, text) for text in texts))


@pytest.mark.parametrize("job", [{"files": ["../conf"]}, {"project": "../conf"}])
def test_a_rewritten_file_of_another_directory_is_noticed(job, tmp_path, monkeypatch):
    for name in ("run", "conf"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "run")
    with pytest.raises(ValueError, match="conf/rate has changed"):
        watch(*(partial(Path("../conf/rate").write_text, text) for text in "12"), **job)


def test_a_generator_may_log_and_write_new_or_ignored_files(tmp_path, monkeypatch):
    def write(number):
        Path(f"rate-{number}.json").write_text(str(number))
        Path("study.db").write_text(str(number))
        Path("common.json").write_text("{}")
        with open("sweep.log", "a") as log:
            print(number, file=log)

    monkeypatch.chdir(tmp_path)
    Path(".gitignore").write_text("*.db\n")
    steps = [partial(write, number) for number in range(3)]
    watch(*steps)
    with pytest.raises(ValueError, match=r"sweep\.log has changed"):
        watch(*steps, files="sweep.log")


def test_a_generator_works_in_a_deleted_directory(tmp_path, monkeypatch):
    (tmp_path / "gone").mkdir()
    monkeypatch.chdir(tmp_path / "gone")
    (tmp_path / "gone").rmdir()
    rate = tmp_path / "rate"
    with pytest.raises(ValueError, match="rate has changed"):
        watch(*(partial(rate.write_text, text) for text in "12"), files=[rate])


def test_no_jobs_need_no_cluster(monkeypatch):
    monkeypatch.delattr(groups, "connect")
    groups.wait_all([])
    assert groups.states(iter(())) == {}
