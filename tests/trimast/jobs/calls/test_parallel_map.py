"""Outcomes of calls are read from the attempts that the masters name."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.clients.call_results import files
from tests.harness.clients.served_cluster import ServedCluster
from trimast import jobs
from trimast.jobs.calls.parallel_map import ONE_WAVE, RETURNS_EXCEPTIONS
from trimast.jobs.calls.receiver import Receiver
from trimast.jobs.calls.worker import INSIDE_CALL
from trimast.model.ids import TaskId
from trimast.model.jobs.choices import BUILD_FAILED, BUILD_LOG
from trimast.model.jobs.start_error import StartError
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState
from trimast.net.errors import NoLeader


def test_a_failover_costs_nothing(served: ServedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    served.core.submit(calls=3)
    served.finish("job.0.0", **files({0: "a", 1: "b"}, {2: "c"}))

    def fail_once(*_: object, **_options: object) -> None:
        monkeypatch.delattr(served.client, "locations")
        raise NoLeader("no master leads")

    monkeypatch.setattr(served.client, "locations", fail_once)
    assert jobs.results("job") == ["a", "b", "c"]


def test_an_instance_that_was_started_again_repeats_no_results(served: ServedCluster) -> None:
    served.core.submit(calls=3, retries=1)
    served.write("job.0.0", **files({0: "a", 1: "b"}))
    batches = Receiver(served.client, jobs.Job("job"), 3, 1, 1).batches()
    assert [outcome[0] for outcome in next(batches)] == [0, 1]
    served.finish("job.0.0", TaskState.FAILED)
    served.core.wait(2_000)
    served.finish("job.0.1", **files({0: "a"}, {1: "b", 2: "c"}))
    assert [outcome[0] for batch in batches for outcome in batch] == [2]


@pytest.mark.parametrize("state", [TaskState.FINISHED, TaskState.FAILED])
def test_results_on_an_unreachable_agent_are_missing(
    served: ServedCluster, state: TaskState
) -> None:
    served.core.submit(calls=1)
    agent_id = served.agent_of("job.0.0")
    served.finish("job.0.0", state, **files({0: 1}))
    served.lose(agent_id)
    with pytest.raises(jobs.ResultsMissing, match=f"instance 0: agent {agent_id} .* unreachable"):
        jobs.results("job", return_exceptions=True)


def test_a_failed_instance_is_reported_with_its_stderr(served: ServedCluster) -> None:
    served.core.submit(calls=2)
    served.finish("job.0.0", TaskState.FAILED, stderr="no module", **files({0: 1}))
    with pytest.raises(
        jobs.CallFailed, match=r"(?s)item 1 of job: its instance job\.0 .*no module"
    ):
        jobs.results("job")


def test_results_returns_exceptions_if_the_map_did(served: ServedCluster) -> None:
    served.core.submit(calls=2, labels={RETURNS_EXCEPTIONS: "true"})
    served.finish("job.0.0", TaskState.FAILED, **files({0: KeyError("a"), 1: "b"}))
    error, result = jobs.results("job")
    assert (type(error), result) == (KeyError, "b")
    assert error.__notes__ == [
        "Raised by item 0 of job.",
        "Any output of the call is marked [0] in: trimast logs [--stderr] job",
    ]
    with pytest.raises(KeyError):
        jobs.results("job", return_exceptions=False)


def test_results_raises_the_exception_for_which_the_map_was_cancelled(
    served: ServedCluster,
) -> None:
    served.core.submit(calls=2, count=2)
    served.finish("job.1.0", TaskState.FAILED, **files({1: KeyError("a")}))
    jobs.Job("job").cancel()
    served.core.wait(50)
    served.finish("job.0.0", TaskState.KILLED)
    with pytest.raises(KeyError):
        jobs.results("job")


@pytest.mark.parametrize(
    ("labels", "indexes"), [({ONE_WAVE: "true"}, [(0, 2), (1, 3)]), ({}, [(0, 1), (2, 3)])]
)
def test_results_reads_maps_with_one_wave_and_those_of_earlier_releases(
    served: ServedCluster, labels: dict[str, str], indexes: list[tuple[int, int]]
) -> None:
    served.core.submit(calls=4, count=2, labels=labels)
    for number, part in enumerate(indexes):
        served.finish(f"job.{number}.0", **files({index: -index for index in part}))
    assert jobs.results("job") == [0, -1, -2, -3]


def test_the_layout_of_release_1_0_gives_an_error_for_one_wave(served: ServedCluster) -> None:
    served.core.submit(calls=4, count=2)  # That release ignores the label.
    served.finish("job.0.0", **files({0: "a", 2: "c"}))
    served.finish("job.1.0", **files({1: "b", 3: "d"}))
    with pytest.raises(jobs.ResultsMissing):
        jobs.results("job", return_exceptions=True)


def test_the_log_of_a_failed_build_is_read_once(served: ServedCluster) -> None:
    core = served.core
    core.submit(calls=2, count=2)
    for task_id in map(TaskId, ("job.0.0", "job.1.0")):
        agent_id = served.agent_of(task_id)
        served.write(task_id, **{BUILD_LOG: "no compiler"})
        update = core.ended(task_id, TaskState.FAILED, agent_id)
        message = f"Cannot start the task: {BUILD_FAILED}: uv has failed"
        reason = StatusReason.CONTAINER_LAUNCH_FAILED
        update = replace(update, reason=reason, message=message, start_error=StartError.BUILD)
        core.report_from(agent_id, update)
    core.wait(30)
    errors = str(jobs.results("job", return_exceptions=True))
    assert (errors.count(BUILD_FAILED), errors.count("no compiler")) == (2, 1)


def test_another_job_has_no_results(served: ServedCluster) -> None:
    served.core.submit()
    with pytest.raises(ValueError, match="job is not a map"):
        jobs.results("job")


def test_a_nested_map_needs_no_further_cpus(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(INSIDE_CALL, "1")
    assert jobs.map(abs, [-1, -2], masters=["127.0.0.1:1"]) == [1, 2]


@pytest.mark.parametrize(
    ("field", "value"),
    [("uris", "/a"), ("cpus", 0), ("cpus", "2"), ("chunk", 0), ("count", 3), ("time_limit", "x")],
)
def test_an_invalid_field_is_refused_before_it_is_used(field: str, value: Any) -> None:
    with pytest.raises(ValueError, match=f"^{field}: "):
        jobs.map(abs, [1], masters=["127.0.0.1:1"], **{field: value})
