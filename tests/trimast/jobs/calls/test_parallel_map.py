"""Outcomes of calls are read while connections break."""

import pickle
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.trimast.jobs.fake_jobs import a_job, details
from tests.trimast.jobs.test_outputs import an_agent
from trimast.jobs.api import JobApi
from trimast.jobs.calls import parallel_map
from trimast.jobs.calls.parallel_map import Receiver
from trimast.jobs.errors import JobFailed
from trimast.net.errors import ClusterError, NoLeader
from trimast.net.http_peer import HttpPeer

ENDED = details(a_job("job", "done"))
RUNNING = details(a_job("job"))


class Cluster(JobApi):
    """
    Args:
        answers: one for each request; an exception is raised.
    """

    def __init__(self, *answers: Any) -> None:
        self._answers: Iterator[Any] = iter(answers)

    def _respond(self, *_: Any, **__: Any) -> Any:
        answer = next(self._answers)
        if isinstance(answer, Exception):
            raise answer
        return answer

    show = agents = agents_of = _respond


def outcomes(*results: Any) -> str:
    """As text, which the agent of the tests writes."""
    return pickle.dumps([(True, pickle.dumps(each, 0), "") for each in results], 0).decode()


def results(receiver: Receiver) -> list[Any]:
    return [call.result() for call in receiver.calls()]


def test_a_lost_connection_costs_nothing(tmp_path: Path) -> None:
    files = {"results.0": outcomes(1, 2), "results.2.last": outcomes(3)}
    lost = NoLeader("no master leads")
    with an_agent(tmp_path, {(0, 0): files}) as agent:
        nowhere = HttpPeer("127.0.0.1:1")
        cluster = Cluster(lost, RUNNING, lost, RUNNING, [nowhere], RUNNING, [agent])
        assert results(Receiver(cluster, "job", 1)) == [1, 2, 3]


def test_a_process_that_was_started_again_repeats_no_results(tmp_path: Path) -> None:
    first = {(0, 0): {"results.0": outcomes(1, 2)}}
    second = {(0, 1): {"results.0": outcomes(1), "results.1.last": outcomes(2, 3)}}
    with an_agent(tmp_path / "a", first) as a1, an_agent(tmp_path / "b", second) as a2:
        assert results(Receiver(Cluster(RUNNING, [a1], RUNNING, [a1, a2]), "job", 1)) == [1, 2, 3]


def test_results_on_agents_that_are_away_are_awaited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with an_agent(tmp_path, {(0, 0): {"results.0.last": outcomes(1)}}) as agent:
        cluster = Cluster(ENDED, [], [agent], ENDED, [agent], [])
        assert results(Receiver(cluster, "job", 1)) == [1]
        monkeypatch.setattr(parallel_map, "UNREACHABLE_TIMEOUT_S", 0)
        with pytest.raises(ClusterError, match="cannot be read"):
            results(Receiver(Cluster(ENDED, [], [agent]), "job", 1))
    with pytest.raises(JobFailed, match="its results are gone"):
        results(Receiver(Cluster(ENDED, [], [], ENDED, []), "job", 1))


@pytest.mark.parametrize(("field", "value"), [("uris", "/a"), ("cpus", 0), ("cpus", "2")])
def test_an_invalid_field_is_refused_before_it_is_used(field: str, value: Any) -> None:
    options: dict[str, Any] = {field: value, "masters": ["127.0.0.1:1"]}
    with pytest.raises(ValueError, match=f"^{field}: must be a"):
        next(parallel_map.completed(abs, [1], **options))
