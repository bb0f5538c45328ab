"""Readers and dependent jobs get exactly the deciding attempts from a result store."""

import shutil
from contextlib import nullcontext, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner, Result

from tests.harness.agent.packs import download_input
from tests.harness.clients.job_output import A1, A2, EVE, JOB, NAME, finish_stored, get, run
from tests.harness.clients.served_cluster import ServedCluster
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.cli.task.commands import task
from trimast.jobs import ResultsMissing
from trimast.jobs.locations import locate
from trimast.jobs.outputs import reader_for
from trimast.master.registry.job_commands.dependencies import locate_input, validate_inputs
from trimast.model.jobs.parser import job_from_fields
from trimast.model.task_lifecycle import TaskState
from trimast.net.client.http_peer import HttpPeer
from trimast.output.tail import Tail

INSTANCE = "/v1/jobs/job/instances"


def run_task(served: ServedCluster, *arguments: str) -> Result:
    masters = SimpleNamespace(
        jobs=lambda: nullcontext(served.client),
        api=lambda: nullcontext(served.client.api),
        agent_at=lambda http, _key: HttpPeer(http),
    )
    with pytest.MonkeyPatch.context() as patch:
        for module in ("commands", "files"):
            patch.setattr(f"trimast.cli.task.{module}.resolve_masters", lambda *_, **__: masters)
        return CliRunner().invoke(task, arguments, catch_exceptions=False)


@pytest.fixture
def stored(served: ServedCluster, tmp_path: Path) -> Path:
    """The directory of a job with two instances, of which the second needed two attempts."""
    (tmp_path / "store").mkdir()
    served.core.submit(count=2, retries=1, outputs=["a"], results=f"file://{tmp_path}/store")
    finish_stored(served, "job.0.0")
    finish_stored(served, "job.1.0", TaskState.FAILED)
    served.core.wait(2_000)
    finish_stored(served, "job.1.1")
    return Path(served.client.states(["job"])[0]["results"].removeprefix("file://"))


@pytest.mark.parametrize("are_agents_lost", [False, True])
def test_all_readers_use_the_store(
    served: ServedCluster, stored: Path, tmp_path: Path, are_agents_lost: bool
) -> None:
    for agent_id in (A1, A2) if are_agents_lost else ():
        served.lose(agent_id)
    assert JOB.files("a") == {0: b"job.0.0", 1: b"job.1.1"}
    for options in ((), ("-f",)):
        result = run("logs", "job", *options)
        assert (result.exit_code, result.stdout) == (0, "job.0.0\njob.1.1\n")
    assert run("fetch", "job", tmp_path / "to").exit_code == 0
    assert sorted(each.name for each in (tmp_path / "to/1").iterdir()) == ["a", "stderr", "stdout"]
    assert f"results in file://{stored}" in run("show", "job").stdout
    with pytest.raises(ResultsMissing, match="scratch is not among the job's outputs"):
        JOB.files("scratch")
    with pytest.raises(ResultsMissing, match=r"scr\* is not among the job's outputs"):
        JOB.fetch(tmp_path / "scratch", "scr*")
    with pytest.raises(ResultsMissing, match=r"a\* is not among the job's outputs"):
        JOB.fetch(tmp_path / "some", "a*")


@pytest.mark.parametrize("path", ["1/1/a", "1/1.manifest.json"])
@pytest.mark.parametrize("contents", [None, "", "job.1.X", "job.1.1 and more"])
def test_a_missing_or_corrupt_object_is_a_lost_result(
    served: ServedCluster, stored: Path, tmp_path: Path, path: str, contents: str | None
) -> None:
    (stored / path).unlink()
    if contents is not None:
        (stored / path).write_text(contents)
    with pytest.raises(ResultsMissing, match=r"instance 1: in file://.*\n.*retry --lost"):
        JOB.fetch(tmp_path / "to")
    assert not (tmp_path / "to/1/a").exists()
    assert JOB.retry(lost=True)
    served.core.wait(100)
    assert served.core.all_running == ["job.1.2"]


def test_a_changed_manifest_is_corrupt(stored: Path) -> None:
    manifest = stored / "1/1.manifest.json"
    manifest.write_text(manifest.read_text().replace('"path": "a"', '"path": "b"'))
    with pytest.raises(ResultsMissing, match="its manifest is corrupt"):
        JOB.files("a")


def test_a_store_that_is_not_mounted_has_lost_nothing(stored: Path) -> None:
    shutil.rmtree(stored.parent.parent)
    assert "does not exist on this machine" in run("logs", "job").stderr
    assert "cannot tell" in run("retry", "job", "--lost").stderr


def test_a_dependent_job_gets_the_deciding_attempts_or_does_not_start(
    served: ServedCluster, stored: Path, tmp_path: Path
) -> None:
    name = served.core.submit(name="sum", input_from=["job"])
    [wanted] = served.core.started[-1].inputs
    download_input(wanted, tmp_path)
    assert (tmp_path / "inputs/job/1/a").read_text() == "job.1.1"
    (stored / "0/0/a").unlink()
    with pytest.raises(FetchFailed, match=r"instance 0: .* a is missing; .* retry --lost job"):
        download_input(wanted, tmp_path)
    JOB.retry(lost=True)
    jobs = served.core.registry.jobs
    assert "not all" in locate_input(jobs, jobs.records[name], NAME).error
    info = jobs.records[name].info
    assert validate_inputs(jobs, info, "bob") == (
        "job belongs to another user, or only one of the two jobs is shared"
    )


def test_an_input_waits_for_a_store_that_is_not_mounted(
    served: ServedCluster, stored: Path, tmp_path: Path
) -> None:
    served.core.submit(name="sum", input_from=["job"])
    [wanted] = served.core.started[-1].inputs
    for directory in (stored, *stored.parents[:2]):
        away = directory.rename(tmp_path / "away")
        with pytest.raises(Unavailable, match="mount it"):
            download_input(wanted, tmp_path)
        away.rename(directory)
    download_input(wanted, tmp_path)
    assert sorted(path.name for path in tmp_path.glob("inputs/job/*")) == ["0", "1"]


def test_an_input_is_not_lost_if_its_store_returns_just_after_the_read(
    served: ServedCluster, stored: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    served.core.submit(name="sum", input_from=["job"])
    [wanted] = served.core.started[-1].inputs
    away = stored.parent.rename(tmp_path / "away")

    def mount_store(error: Exception, *_: str) -> Exception:
        with suppress(FileNotFoundError):  # each instance is read by a thread of its own
            away.rename(stored.parent)
        return error

    monkeypatch.setattr("trimast.agent.sandbox.fetcher.job_inputs.allow_for_cache", mount_store)
    with pytest.raises(Unavailable):
        download_input(wanted, tmp_path)


def test_the_default_store_applies_unless_a_job_opts_out() -> None:
    def store_of(**fields: object) -> tuple[str, bool]:
        job = job_from_fields({"command": "true", **fields}, "s3://default")
        return job.run.store, job.run.is_default_store

    assert store_of() == ("s3://default", True)
    assert store_of(results="gs://own/") == ("gs://own", False)
    assert store_of(results="none") == store_of(service=True) == ("", False)


@pytest.mark.parametrize("are_agents_lost", [False, True])
def test_the_api_and_the_task_commands_use_the_store(
    served: ServedCluster, stored: Path, are_agents_lost: bool
) -> None:
    for agent_id in (A1, A2) if are_agents_lost else ():
        served.lose(agent_id)
    assert get(served, f"{INSTANCE}/1/file", offset=2, length=5) == {
        "text": "b.1.1",
        "begin": 2,
        "end": 7,
        "bytes": 8,
        "dropped": 0,
        "attempt": 1,
        "is_deciding": True,
        "source": "store",
    }
    earlier = get(served, f"{INSTANCE}/1/file", attempt=0)
    assert (earlier["text"], earlier["is_deciding"]) == ("job.1.0\n", False)
    assert get(served, f"{INSTANCE}/1/download", path="a") == b"job.1.1"
    assert get(served, f"{INSTANCE}/1/download", path="stderr") == b""
    assert "--outputs" in get(served, f"{INSTANCE}/1/file", path="scratch")["error"]
    assert "no record" in get(served, f"{INSTANCE}/1/file", attempt=7)["error"]
    sandbox = f"/v1/agents/{JOB.attempts[0].agent_id}/tasks/jobs/job.0.0"
    assert get(served, f"{sandbox}/file", path="stdout")["text"] == "job.0.0\n"
    assert get(served, f"{sandbox}/download", path="a") == b"job.0.0"
    names = [each["name"] for each in get(served, f"{sandbox}/directory")["entries"]]
    assert names == ["a", "stderr", "stdout"]
    assert "error" in get(served, f"{sandbox}/file", path="stdout", fence=1)  # An earlier job.

    assert run_task(served, "logs", "job.1").stdout == "job.1.1\n"
    assert run_task(served, "logs", "job.1.0", "-f", "--tail", "1").stdout == "job.1.0\n"
    assert run_task(served, "files", "job.1", "a", "--download", "-").stdout == "job.1.1"
    assert "stderr" in run_task(served, "files", "job.1").stdout

    (stored / "1/1/stdout").write_text("job.1.X\n")
    (kept := stored / "kept").write_text("mine")
    assert run_task(served, "files", "job.1", "stdout", "--download", str(kept)).exit_code == 1
    assert kept.read_text() == "mine"
    for route in ("file", "download"):
        assert "does not match its checksum" in get(served, f"{INSTANCE}/1/{route}")["error"]
    result = run_task(served, "logs", "job.1")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "retry --lost" in result.stderr

    served.caller = EVE
    for route in (f"{INSTANCE}/0/file", f"{INSTANCE}/0/download", f"{sandbox}/file"):
        assert get(served, route, path="a")["code"] == "denied"
    results = [run_task(served, "logs", "job.0"), run("logs", "job"), run("logs", "job", "-f")]
    assert [(each.exit_code, each.stdout) for each in results] == [(1, "")] * 3


def test_a_master_follows_no_link_in_a_store(
    served: ServedCluster, stored: Path, tmp_path: Path
) -> None:
    (stored / "0/0/a").rename(tmp_path / "outside")
    (stored / "0/0/a").symlink_to(tmp_path / "outside")
    assert "symbolic links" in get(served, f"{INSTANCE}/0/download", path="a")["error"]


def test_the_store_is_read_if_only_the_agent_refuses(served: ServedCluster, tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    served.core.submit(results=f"file://{tmp_path}/store")
    finish_stored(served, "job.0.0", is_kept=True)
    assert get(served, f"{INSTANCE}/0/file")["source"] == "agent"
    served.user = EVE
    assert get(served, f"{INSTANCE}/0/file")["source"] == "store"
    for options in ((), ("-f",)):
        result = run("logs", "job", *options)
        assert (result.exit_code, result.stdout) == (0, "job.0.0\n")
    next((tmp_path / "store").glob("*/*/0/0/stdout")).unlink()
    error = run("logs", "job").stderr
    assert "eve has the permission" in error
    assert "stdout is missing" in error
    assert "--lost" not in error


def test_the_api_tails_a_running_attempt_and_says_why_output_is_gone(served: ServedCluster) -> None:
    served.core.submit()
    agent_id = served.agent_of("job.0.0")
    sandbox = served.write("job.0.0", **{"stdout.rotated.1": "abcä", "stdout": "öxyz", "a*": "1"})
    parts = [get(served, f"{INSTANCE}/0/file", offset=at, length=4) for at in (0, 3, 7, 99)]
    expected = [("abc", 3), ("äö", 7), ("xyz", 10), ("", 10)]
    assert [(each["text"], each["end"]) for each in parts] == expected
    assert get(served, f"{INSTANCE}/0/file", length=4)["text"] == "xyz"
    assert get(served, f"{INSTANCE}/0/download")["code"] == "conflict"
    served.core.end("job.0.0")
    assert get(served, f"{INSTANCE}/0/download") == "abcäöxyz".encode()
    assert get(served, f"{INSTANCE}/0/download", path="a*") == b"1"
    assert "has no file b" in get(served, f"{INSTANCE}/0/file", path="b")["error"]
    served.collect_garbage(agent_id, sandbox)
    error = get(served, f"{INSTANCE}/0/file")["error"]
    assert "no longer has its sandbox" in error
    assert "retry --lost job" in error


def test_a_follower_continues_in_the_store(
    served: ServedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.output.tail.PIECE_BYTES", 2)
    (tmp_path / "store").mkdir()
    served.core.submit(results=f"file://{tmp_path}/store")
    finish_stored(served, "job.0.0", is_kept=True)
    found = locate(served.client, "job")
    tail = Tail(reader_for(found.job, found.locations[0]), "stdout")
    assert tail.read() == b"jo"
    served.down |= {A1, A2}
    assert b"".join(iter(tail.read, b"")) == b"b.0.0\n"


@pytest.mark.usefixtures("stored")
def test_a_master_leaves_a_large_manifest_to_the_client(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.master.api.results.agent_reads.MANIFEST_BYTES_MAX", 100)
    for agent_id in (A1, A2):
        served.lose(agent_id)
    error = get(served, f"{INSTANCE}/1/file")["error"]
    assert "limit of 100 bytes" in error
    assert "trimast job fetch" in error
    assert JOB.files("a") == {0: b"job.0.0", 1: b"job.1.1"}
