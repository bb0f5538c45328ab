"""A map does not trust results that it has read before their attempt met a full disk."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.clients.call_results import files
from tests.harness.clients.served_cluster import ServedCluster
from trimast import jobs
from trimast.jobs.api import JobApi
from trimast.jobs.calls import parallel_map, receiver
from trimast.model.ids import TaskId
from trimast.model.status_update import RunSummary, StatusReason
from trimast.model.task_lifecycle import TaskState
from trimast.net.errors import NoLeader

MEASURED = RunSummary(run_ms=5, peak_memory_bytes=1 << 20, cpu_ms=5)
WARNED = {"state": TaskState.FINISHED, "summary": replace(MEASURED, last_error_line="a warning")}
LOST = {"state": TaskState.LOST}
OUT_OF_DISK = {"state": TaskState.FAILED, "reason": StatusReason.CONTAINER_LIMITATION_DISK}
REJECTED = "results of instance 0 come from attempts that lacked disk space"
UNKNOWN = "cannot tell whether the disk was full while instance 0 ran"


class Rig:
    """A map with one instance, whose first attempt has returned "a" and still runs."""

    def __init__(self, served: ServedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
        self._served = served
        self._monkeypatch = monkeypatch
        monkeypatch.setattr(parallel_map, "_submit", self._submit)
        monkeypatch.setattr(parallel_map, "EXIT_TIMEOUT_S", 0)
        monkeypatch.setattr(receiver, "CONFIRM_TIMEOUT_S", 3600)

    def _submit(self, _function: Any, items: list[int], **_: Any) -> Any:
        self._served.core.submit(calls=len(items))
        self._served.write("job.0.0", **files({0: "a"}))
        job = jobs.Job("job")
        return job, receiver.Receiver(self._served.client, job, len(items), 1, 1)

    def finish(self, state: TaskState, summary: RunSummary = MEASURED, **fields: Any) -> None:
        core = self._served.core
        agent_id = self._served.agent_of("job.0.0")
        update = core.ended(TaskId("job.0.0"), state, agent_id)
        core.report_from(agent_id, replace(update, summary=summary, **fields))
        core.wait(30)

    def on_wait(self, action: Callable[[], None]) -> None:
        """Run an action when the map first waits for its job."""
        states = JobApi.states

        def act(*args: Any, **options: Any) -> Any:
            self._monkeypatch.setattr(JobApi, "states", states)
            action()
            return states(*args, **options)

        self._monkeypatch.setattr(JobApi, "states", act)


@pytest.fixture(name="rig")
def _rig(served: ServedCluster, monkeypatch: pytest.MonkeyPatch) -> Rig:
    return Rig(served, monkeypatch)


@pytest.mark.parametrize(
    "call", [lambda: jobs.map(str, [0])[0], lambda: next(jobs.as_completed(str, [0]))[1]]
)
def test_a_warning_after_the_last_result_reaches_the_caller(rig, call):
    rig.on_wait(partial(rig.finish, **WARNED))
    with pytest.warns(jobs.DiskWasFull, match="1 successful") as caught:
        assert call() == "a"
    assert [warning.filename for warning in caught] == [__file__]


def test_a_map_returns_the_results_of_the_next_attempt(served, rig):
    def repeat():
        rig.finish(TaskState.LOST)
        served.core.wait(2_000)
        served.finish("job.0.1", **files({0: "right"}))

    rig.on_wait(repeat)
    assert jobs.map(str, [0], name="job") == ["right"]


@pytest.mark.parametrize("report", [LOST, OUT_OF_DISK])
def test_an_iterator_fails_after_results_of_a_rejected_attempt(rig, report):
    rig.on_wait(partial(rig.finish, **report))
    with pytest.raises(jobs.ResultsMissing, match=REJECTED):
        next(jobs.as_completed(str, [0]))


def test_a_map_fails_if_there_is_no_next_attempt(rig):
    rig.on_wait(partial(rig.finish, **OUT_OF_DISK))
    with pytest.raises(jobs.ResultsMissing, match=REJECTED):
        jobs.map(str, [0], name="job")


def test_results_warns_too(served, rig):
    served.core.submit(calls=1)
    served.write("job.0.0", **files({0: "a"}))
    rig.finish(**WARNED)
    with pytest.warns(jobs.DiskWasFull) as caught:
        assert jobs.results("job") == ["a"]
    assert [warning.filename for warning in caught] == [__file__]


def test_a_later_success_does_not_hide_a_rejected_attempt(served: ServedCluster, rig: Rig) -> None:
    calls = jobs.as_completed(str, [0, 1])
    assert next(calls) == (0, "a")
    rig.finish(TaskState.LOST)
    served.core.wait(2_000)
    served.finish("job.0.1", **files({0: "right", 1: "b"}))
    with pytest.raises(jobs.ResultsMissing, match=REJECTED):
        list(calls)
    assert jobs.results("job") == ["right", "b"]


def test_an_abandoned_iterator_warns_about_a_rejected_attempt(rig: Rig) -> None:
    calls = jobs.as_completed(str, [0, 1])
    next(calls)
    rig.finish(TaskState.LOST)
    with pytest.warns(jobs.DiskWasFull, match=REJECTED):
        del calls


@pytest.mark.usefixtures("rig")
def test_an_abandoned_iterator_does_not_wait_for_a_running_attempt() -> None:
    assert next(jobs.as_completed(str, [0, 1])) == (0, "a")


@pytest.mark.parametrize(
    "report",
    [
        {"state": TaskState.FINISHED},
        {"state": TaskState.FAILED, "exit_code": 1},
        {"state": TaskState.KILLED, "signal": 15},
        {"state": TaskState.LOST, "reason": StatusReason.AGENT_RESTARTED},
    ],
)
def test_an_ordinary_exit_causes_no_warning(rig: Rig, report: dict[str, Any]) -> None:
    rig.on_wait(partial(rig.finish, **report))
    assert jobs.map(str, [0]) == ["a"]


def test_a_lost_agent_causes_no_warning(served: ServedCluster, rig: Rig) -> None:
    def lose_agent() -> None:
        served.lose(served.agent_of("job.0.0"))
        while not served.client.attempts("job"):
            served.core.wait(5_000)

    rig.on_wait(lose_agent)
    assert jobs.map(str, [0]) == ["a"]


@pytest.mark.usefixtures("rig")
def test_an_attempt_that_does_not_finish_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(receiver, "CONFIRM_TIMEOUT_S", 0)
    with pytest.warns(jobs.DiskWasFull, match=UNKNOWN):
        assert jobs.map(str, [0]) == ["a"]


def test_the_results_survive_the_loss_of_the_leader(rig: Rig) -> None:
    def fail() -> None:
        raise NoLeader("no master leads")

    rig.on_wait(fail)
    with pytest.warns(jobs.DiskWasFull, match=UNKNOWN):
        assert jobs.map(str, [0]) == ["a"]
