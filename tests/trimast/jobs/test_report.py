"""The terminal, notebooks and the HTTP API give the same summary of a job."""

import json
from typing import Any

import pytest

from tests.harness.clients.job_output import JOB, run
from tests.harness.clients.served_cluster import ServedCluster
from tests.harness.leader.measured_exits import end
from trimast.auth.principal import Principal
from trimast.jobs import Conflict
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind


@pytest.fixture(name="failing")
def _failing(served: ServedCluster) -> ServedCluster:
    served.core.submit(items=["a", "b", "c", "bb"])
    served.core.wait(3_000)
    end(served.core, "job.0.0")
    for number, error in ((1, "<full> 1"), (2, "other"), (3, "<full> 3")):
        end(served.core, f"job.{number}.0", error=error)
    return served


def test_show_prints_groups_and_durations(failing: ServedCluster) -> None:
    text = run("show", "job").stdout
    assert "  failures:  2 x exit 1: <full> 1 (on 2 agents; example: job.1, item b)\n" in text
    assert "  durations: min 2.0s, median 2.0s, p95 2.0s, max 2.0s\n" in text
    shown = json.loads(run("show", "job", "--json").stdout)
    assert ([each["count"] for each in shown["failure_groups"]], shown["durations"]["count"]) == (
        [2, 1],
        1,
    )
    assert "2 x exit 1: &lt;full&gt; 1" in JOB._repr_html_()


def test_a_group_can_be_listed_and_retried(failing: ServedCluster) -> None:
    def numbers(**query: Any) -> list[int]:
        rows = failing.client.api.list("/v1/jobs/job/instances", **query)
        return [row["number"] for row in rows]

    assert numbers(like=3) == numbers(item="b") == [1, 3]
    assert (numbers(state="failed", reverse=True), numbers(start=3)) == ([3, 2, 1], [3])
    assert sorted(numbers(agent_id="a1") + numbers(agent_id="a2")) == [0, 1, 2, 3]
    with pytest.raises(Conflict, match=r"job\.0 has not failed"):
        JOB.retry(like=0)
    assert run("retry", "job", "--like", "3").exit_code == 0
    assert failing.core.all_running == ["job.1.1", "job.3.1"]
    assert numbers(state="running") == [1, 3]


def test_only_those_who_may_read_the_output_see_lines_of_stderr(
    failing: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    paths = ("", "/report", "/attempts", "/instances", "/instances/1")

    def count_lines() -> int:
        return sum("<full>" in str(failing.client.api.get(f"/v1/jobs/job{p}")) for p in paths)

    assert count_lines() == len(paths)
    viewer = Principal(IdentityKind.USER, "viewer", Grant(Level.VIEWER))
    monkeypatch.setattr("trimast.master.api.access.redaction.current_principal", lambda: viewer)
    assert count_lines() == 0
