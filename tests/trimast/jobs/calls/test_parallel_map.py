"""Outcomes of calls are read from the attempts that the masters name."""

import pickle
from typing import Any

import pytest

from tests.trimast.jobs.served_cluster import ServedCluster
from trimast.jobs.calls import parallel_map
from trimast.jobs.calls.parallel_map import Receiver
from trimast.jobs.errors import JobFailed, ResultsMissing
from trimast.model.task_lifecycle import TaskState
from trimast.net.errors import NoLeader


def files(**results: tuple[Any, ...]) -> dict[str, Any]:
    """Return result files as text. `r2_last=(5,)` is the file results.2.last."""
    return {
        f"results.{name[1:].replace('_', '.')}": pickle.dumps(
            [(True, pickle.dumps(each, 0), "") for each in values], 0
        ).decode()
        for name, values in results.items()
    }


def test_a_failover_costs_nothing(served: ServedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    served.core.submit()
    served.finish("job.0.0", **files(r0=(1, 2), r2_last=(3,)))

    def fail_once(*_: object) -> None:
        monkeypatch.delattr(served.client, "locations")
        raise NoLeader("no master leads")

    monkeypatch.setattr(served.client, "locations", fail_once)
    assert parallel_map.results("job") == [1, 2, 3]


def test_a_process_that_was_started_again_repeats_no_results(served: ServedCluster) -> None:
    served.core.submit(retries=1)
    served.write("job.0.0", **files(r0=(1, 2)))
    calls = Receiver(served.client, "job", 1).calls()
    assert [next(calls).result(), next(calls).result()] == [1, 2]
    served.finish("job.0.0", TaskState.FAILED)
    served.core.wait(2_000)
    served.finish("job.0.1", **files(r0=(1,), r1_last=(2, 3)))
    assert [call.result() for call in calls] == [3]


def test_results_on_an_unreachable_agent_are_an_error_at_once(served: ServedCluster) -> None:
    served.core.submit()
    agent_id = served.agent_of("job.0.0")
    served.finish("job.0.0", **files(r0_last=(1,)))
    served.lose(agent_id)
    with pytest.raises(ResultsMissing, match=f"instance 0: agent {agent_id} .* is unreachable"):
        parallel_map.results("job")


def test_a_failed_process_is_reported_with_its_stderr(served: ServedCluster) -> None:
    served.core.submit()
    served.finish("job.0.0", TaskState.FAILED, stderr="no module", **files(r0=(1,)))
    with pytest.raises(JobFailed, match=r"(?s)job\.0: .*no module"):
        parallel_map.results("job")


@pytest.mark.parametrize(("field", "value"), [("uris", "/a"), ("cpus", 0), ("cpus", "2")])
def test_an_invalid_field_is_refused_before_it_is_used(field: str, value: Any) -> None:
    options: dict[str, Any] = {field: value, "masters": ["127.0.0.1:1"]}
    with pytest.raises(ValueError, match=f"^{field}: must be a"):
        next(parallel_map.completed(abs, [1], **options))
