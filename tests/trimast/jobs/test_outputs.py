"""Every reader returns exactly the deciding attempts, or fails and names what is missing."""

import json
import os
import random
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.clients.job_output import A1, A2, JOB, NAME, run
from tests.harness.clients.served_cluster import ServedCluster
from tests.simulation.seeds import with_long
from trimast.agent.sandbox.output_files import read_results
from trimast.auth.principal import Principal
from trimast.jobs import (
    ClusterError,
    FailedInstances,
    NotFound,
    PartialResults,
    ResultsMissing,
    submit,
)
from trimast.master.registry.cluster.agents import RemoveAgent
from trimast.master.registry.job_commands.submission import JobAction
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, TaskId
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

SEEDS = range(int(os.environ.get("SEEDS", "2")))


def spread(served: ServedCluster, count: int = 4, **fields: object) -> dict[int, AgentId]:
    """Run a job to its end, and return the agent of each instance."""
    served.core.submit(count=count, strategy="spread", **fields)
    agents = {number: served.agent_of(f"job.{number}.0") for number in range(count)}
    for number in agents:
        served.finish(f"job.{number}.0", a=str(number))
    return agents


def test_the_output_of_a_failed_attempt_is_never_the_result(
    served: ServedCluster, tmp_path: Path
) -> None:
    served.core.submit(retries=1)
    served.finish("job.0.0", TaskState.FAILED, a="partial")
    served.core.wait(2_000)
    second = served.agent_of("job.0.1")
    served.finish("job.0.1", a="result")
    assert (JOB.outputs(), JOB.files("a")) == ({0: b"job.0.1\n"}, {0: b"result"})
    assert [(e.attempt, e.is_deciding) for e in JOB.attempts] == [(0, False), (1, True)]
    served.lose(second)
    expected = f"instance 0: agent {second} at .* is unreachable"
    readers: list[Callable[[], object]] = [
        JOB.outputs,
        lambda: JOB.files("a"),
        lambda: JOB.fetch(tmp_path / "to"),
        lambda: JOB[0].logs,
    ]
    for read in readers:
        with pytest.raises(ResultsMissing, match=expected):
            read()
    for command in (["logs", "job"], ["logs", "-f", "job"], ["fetch", "job", tmp_path / "to"]):
        result = run(*command)
        assert (result.exit_code, result.stdout) == (1, "")
        assert "trimast job retry --lost job" in result.stderr


def test_partial_output_is_returned_only_on_request(served: ServedCluster) -> None:
    agents = spread(served)
    served.lose(A2)
    kept = [number for number, agent_id in agents.items() if agent_id == A1]
    with pytest.raises(ResultsMissing) as raised:
        JOB.outputs()
    assert sorted(raised.value.missing) == sorted(set(agents) - set(kept))
    with pytest.warns(PartialResults, match="is unreachable"):
        assert list(JOB.outputs(partial=True)) == kept
    result = run("logs", "--partial", "job")
    assert (result.exit_code, result.stdout.split()) == (0, [f"job.{n}.0" for n in kept])
    assert "agent a2" in result.stderr


def test_lost_results_are_computed_again(served: ServedCluster) -> None:
    agents = spread(served)
    assert "add --lost" in run("retry", "job").stderr
    assert "has lost no results; nothing is retried" in run("retry", "--lost", "job").stderr
    served.down.add(A2)
    assert "try again" in run("logs", "job").stderr
    assert "cannot tell which results" in run("retry", "--lost", "job").stderr
    served.lose(A2)
    served.core.decide(RemoveAgent(A2))
    assert "agent a2 was removed" in run("logs", "job").stderr
    assert JOB.retry(lost=True)
    for task_id in served.core.all_running:
        served.finish(task_id)
    expected = {n: f"job.{n}.{int(agent == A2)}\n".encode() for n, agent in agents.items()}
    assert (JOB.state, JOB.outputs()) == ("done", expected)


def test_results_that_only_the_user_can_reach_are_computed_again(served: ServedCluster) -> None:
    agents = spread(served)
    served.lose(A2)
    served.down.remove(A2)
    assert len(JOB.outputs()) == len(agents)
    assert JOB.retry(lost=True)
    expected = {f"job.{number}.1" for number, agent in agents.items() if agent == A2}
    assert set(served.core.all_running) == expected


def test_a_job_that_runs_at_most_once_is_not_computed_again(served: ServedCluster) -> None:
    spread(served, at_most_once=True)
    served.lose(A2)
    with pytest.raises(ClusterError, match="at_most_once"):
        JOB.retry(lost=True)


def test_a_collected_sandbox_is_an_error(served: ServedCluster) -> None:
    served.core.submit()
    agent_id = served.agent_of("job.0.0")
    served.collect_garbage(agent_id, served.finish("job.0.0"))
    result = run("logs", "job")
    assert (result.exit_code, "its sandbox: its disk was nearly full" in result.stderr) == (1, True)


def test_a_deletion_during_a_fetch_is_explained(
    served: ServedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_and_delete(sandbox: Path, *arguments: Any, **options: Any) -> Iterator[object]:
        yield from read_results(sandbox, *arguments, **options)
        served.collect_garbage(agent_id, sandbox)

    served.core.submit()
    agent_id = served.agent_of("job.0.0")
    served.finish("job.0.0", a="result")
    monkeypatch.setattr("trimast.agent.packs.reader.read_results", read_and_delete)
    with pytest.raises(ResultsMissing, match="its disk was nearly full"):
        JOB.fetch(tmp_path / "copy")


def test_an_instance_that_could_not_be_launched_has_empty_output(served: ServedCluster) -> None:
    served.core.submit()
    agent_id = served.agent_of("job.0.0")
    update = served.core.ended(TaskId("job.0.0"), TaskState.FAILED, agent_id)
    served.core.report_from(agent_id, replace(update, reason=StatusReason.CONTAINER_LAUNCH_FAILED))
    with pytest.warns(FailedInstances, match="instance 0 of job failed"):
        assert JOB.outputs() == {0: b""}


def test_a_handle_does_not_follow_its_name_to_another_job(served: ServedCluster) -> None:
    first = submit("true", name="job")
    served.core.wait(2_000)
    served.finish("job.0.0")
    assert first.outputs() == {0: b"job.0.0\n"}
    first.forget()
    second = submit("false", name="job")
    uses: list[Callable[[], object]] = [
        first.outputs,
        first.cancel,
        first.wait,
        lambda: first.state,
        lambda: first.attempts,
    ]
    for use in uses:
        with pytest.raises(NotFound, match="another job has its name now"):
            use()
    assert second.state == JOB.state != "cancelled"


def test_an_unfinished_job_has_logs_but_no_results(served: ServedCluster, tmp_path: Path) -> None:
    served.core.submit(name="huge", cpus=99)
    waiting = run("logs", "huge")
    assert (waiting.exit_code, "huge has not started yet" in waiting.stderr) == (0, True)
    served.core.submit(count=9)
    served.finish("job.0.0")
    served.write("job.1.0", stdout="so far\n")
    result = run("logs", "job")
    assert (result.exit_code, result.stdout) == (0, "job.0.0\nso far\n")
    assert "instances 1-4: still running\n  instances 5-8: waiting" in result.stderr
    with pytest.raises(ResultsMissing, match="still running"):
        JOB.outputs()
    assert run("fetch", "job", tmp_path / "to").exit_code == 1
    served.core.order(NAME, JobAction.CANCEL)
    for task_id in served.core.all_running:
        served.write(task_id)
        served.core.end(task_id, state=TaskState.KILLED)
    result = run("logs", "job")
    assert (result.exit_code, result.stdout) == (1, "job.0.0\nso far\n")
    assert "instances 1-8: cancelled" in result.stderr
    result = run("logs", "-f", "job.8")
    assert (result.exit_code, "instance 8: cancelled" in result.stderr) == (1, True)


def test_a_job_that_was_cancelled_in_the_queue_is_not_called_waiting(served: ServedCluster) -> None:
    served.core.submit(cpus=99)
    served.core.order(NAME, JobAction.CANCEL)
    result = run("logs", "-f", "job")
    assert "instance 0: cancelled" in result.stderr
    assert "is waiting" not in result.stderr


def test_the_output_of_a_failed_instance_is_marked(served: ServedCluster, tmp_path: Path) -> None:
    served.core.submit(count=2)
    served.finish("job.0.0")
    served.finish("job.1.0", TaskState.FAILED)
    for result in (run("logs", "job"), run("fetch", "job", tmp_path / "to")):
        assert (result.exit_code, "instance 1 failed" in result.stderr) == (1, True)
    assert (tmp_path / "to/1/stdout").read_text() == "job.1.0\n"
    assert run("logs", "job", "--partial").exit_code == 0


def test_a_cron_job_refers_to_its_latest_run(served: ServedCluster) -> None:
    served.core.submit(cron="* * * * *")
    assert "none has started yet" in run("logs", "-f", "job").stderr
    served.core.wait(61_000)
    result = run("logs", "job")
    assert (result.exit_code, "the latest is job@" in result.stderr) == (1, True)


def test_files_of_an_earlier_job_are_not_taken_for_results(
    served: ServedCluster, tmp_path: Path
) -> None:
    spread(served, 2)
    commands = [["fetch", "job", f"{tmp_path}/to"], ["logs", "job", "--out", f"{tmp_path}/out"]]
    for command in commands * 2:
        assert run(*command).exit_code == 0
    assert run("fetch", "job.0", tmp_path / "to").exit_code == 0
    JOB.forget()
    served.core.submit()
    served.finish("job.0.1", b="new")
    for command, stale in zip(commands, ("to/0/a", "out/job.1"), strict=True):
        result = run(*command)
        assert (result.exit_code, stale in result.stderr) == (1, True)
        assert (tmp_path / stale).exists()
    with pytest.raises(FileExistsError, match="to/1/a"):
        JOB.fetch(tmp_path / "to")
    assert JOB.fetch(tmp_path / "to", "b") == [tmp_path / "to/0/b"]


def test_an_earlier_job_with_the_same_name_does_not_count(served: ServedCluster) -> None:
    spread(served, 2)
    JOB.forget()
    served.core.submit()
    served.core.end("job.0.1")
    with pytest.raises(ResultsMissing, match="no longer has"):
        JOB.outputs()


def test_the_files_of_others_are_refused_with_the_reason(served: ServedCluster) -> None:
    spread(served)
    served.user = Principal(IdentityKind.USER, "eve", Grant(Level.DEVELOPER))
    with pytest.raises(ResultsMissing, match="eve has the permission logs only for its own work"):
        JOB.outputs()
    assert "--partial" not in run("logs", "job").stderr
    with pytest.raises(ClusterError, match="cannot tell"):
        JOB.retry(lost=True)


def test_fetch_keeps_links_and_the_executable_bit(served: ServedCluster, tmp_path: Path) -> None:
    served.core.submit()
    sandbox = served.finish("job.0.0", tool="x")
    (sandbox / "tool").chmod(0o755)
    (sandbox / "d").mkdir()
    (sandbox / "d" / "link").symlink_to("../tool")
    (sandbox / "all").symlink_to("d")
    for _ in range(2):
        assert run("fetch", "job", tmp_path / "to").exit_code == 0
    assert os.access(tmp_path / "to/0/tool", os.X_OK)
    assert (tmp_path / "to/0/all/link").read_text() == "x"
    with pytest.raises(ResultsMissing, match="is a symbolic link"):
        JOB.files("d/link")
    assert "has written a file like *.npy" in run("fetch", "job", "--file", "*.npy").stderr


@pytest.mark.parametrize("pattern", ["plots", "plots/", "./plots"])
def test_the_name_of_a_directory_fetches_its_contents(
    served: ServedCluster, tmp_path: Path, pattern: str
) -> None:
    served.core.submit()
    sandbox = served.finish("job.0.0", plots_old="other")
    (sandbox / "plots/all").mkdir(parents=True)
    (sandbox / "plots/all/loss").write_text("x")
    for _ in range(2):
        assert run("fetch", "job", tmp_path / "to", "--file", pattern).exit_code == 0
    assert os.listdir(tmp_path / "to/0") == ["plots"]
    assert (tmp_path / "to/0/plots/all/loss").read_text() == "x"


def test_a_file_of_the_task_is_not_taken_for_rotated_output(
    served: ServedCluster, tmp_path: Path
) -> None:
    served.core.submit()
    (served.finish("job.0.0") / "stdout.1").write_text("own")
    assert JOB.outputs() == {0: b"job.0.0\n"}
    assert tmp_path / "to/0/stdout.1" in JOB.fetch(tmp_path / "to")


def test_attempts_are_listed_in_pages_and_by_the_command(served: ServedCluster) -> None:
    agents = spread(served)
    for reverse in (False, True):
        rows = served.client.api.list("/v1/jobs/job/attempts", limit=1, reverse=reverse)
        assert [row["number"] for row in rows] == sorted(agents, reverse=reverse)
    [row] = json.loads(run("attempts", "job.2", "--json").stdout)
    assert (row["task_id"], row["agent_id"], row["reason"]) == ("job.2.0", agents[2], "exited")
    assert len(run("attempts", "job").stdout.splitlines()) == 5
    assert served.client.api.get("/v1/agents/a1")["results"] == {"job": 2}


@pytest.mark.parametrize("seed", with_long(SEEDS, short=1))
def test_no_reader_succeeds_with_wrong_or_partial_data(
    served: ServedCluster, tmp_path: Path, seed: int
) -> None:
    """Attempts fail, are lost and come back, while agents fail and sandboxes are collected."""
    draw, core = random.Random(seed), served.core
    core.submit(count=5, retries=1, lost_after="1s", strategy="spread")
    finished: dict[Path, AgentId] = {}
    succeeded: set[str] = set()
    complete_reads = 0
    for step in range(80):
        action = draw.choice(["succeed"] * 6 + ["fail", "agent", "collect", "retry", "wait"])
        if step >= 60:  # The faults stop, and the user repairs the job.
            action = ("agent", "retry", "wait", "succeed")[step % 4]
        reachable = [each for each in core.all_running if served.agent_of(each) not in served.down]
        if action in ("succeed", "fail"):
            for task_id in reachable if step >= 60 else draw.sample(reachable, bool(reachable)):
                is_success = action == "succeed" and task_id not in core.killed
                state = TaskState.KILLED if task_id in core.killed else TaskState.FAILED
                agent_id, state = (
                    served.agent_of(task_id),
                    TaskState.FINISHED if is_success else state,
                )
                finished[served.finish(task_id, state, a=task_id)] = agent_id
                succeeded.update([task_id] * is_success)
        elif action == "agent" and served.down:
            served.connect(next(iter(served.down)))
        elif action == "agent" and step < 60:
            served.lose(draw.choice([A1, A2]))
        elif action == "collect" and finished:
            sandbox = draw.choice(sorted(finished))
            served.collect_garbage(finished.pop(sandbox), sandbox)
        elif action == "retry":
            JOB.retry(lost=True)
        elif action == "wait":
            core.wait(3_000)
        complete_reads += check_readers(served, succeeded, tmp_path / str(step))
    assert complete_reads
    assert JOB.state == "done"


def check_readers(served: ServedCluster, succeeded: set[str], directory: Path) -> bool:
    """Check all readers against what the tasks did, and return whether the results are complete."""
    job = served.core.job()

    def check(contents: dict[int, bytes]) -> None:
        for number, data in contents.items():
            task_id = data.decode().strip()
            assert task_id.startswith(f"job.{number}.")
            failures = [f"job.{each.number}.{each.attempt}" for each in job.failures]
            assert task_id in (failures if job.failed >> number & 1 else succeeded)

    with warnings.catch_warnings(record=True, action="always") as caught:
        partial = JOB.files("a", partial=True)
    check(partial)
    is_complete = len(partial) == job.info.count
    assert is_complete is not any(each.category is PartialResults for each in caught)
    try:
        check(JOB.outputs())
    except ResultsMissing as error:
        assert set(error.missing).isdisjoint(partial)  # noqa: PT017
        assert not is_complete
    else:
        assert is_complete
    if job.ended_at_ms is not None:
        logs, fetch = run("logs", "job"), run("fetch", "job", directory)
        assert (logs.exit_code, fetch.exit_code) == (int(not is_complete),) * 2
        assert logs.stdout.split() == [each.decode() for each in partial.values() if is_complete]
        assert {int(p.parent.name): p.read_bytes() for p in directory.glob("*/a")} == partial
    return is_complete


def test_a_file_in_the_place_of_the_destination_is_explained(
    served: ServedCluster, tmp_path: Path
) -> None:
    spread(served)
    program = tmp_path / "job"
    program.write_text("precious")
    with pytest.raises(FileExistsError, match="job is not a directory; name another directory"):
        JOB.fetch(program)
    assert program.read_text() == "precious"
