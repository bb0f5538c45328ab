"""Parameters get from every client into every listing, and listings say what they leave out."""

import json
from pathlib import Path

import pytest

from tests.harness.clients.job_output import EVE, JOB, NAME, get, run
from tests.harness.clients.served_cluster import ServedCluster
from trimast.jobs import JobFailed, PartialResults, submit
from trimast.master.registry.job_commands import reports
from trimast.master.registry.results.eviction import EvictJobs
from trimast.master.views.jobs import failure_groups, instance_rows
from trimast.model.task_lifecycle import TaskState


def test_every_listing_shows_the_parameters(served: ServedCluster, tmp_path: Path) -> None:
    submit("true $rate $seed", name="job", grid={"rate": "1e-3", "seed": range(2)}, project="none")
    served.core.wait(100)
    label = "rate=1e-3 seed=1"
    assert label in run("show", "job").stdout
    assert label in str(get(served, "/v1/tasks"))
    served.finish("job.0.0")
    served.finish("job.1.0", TaskState.FAILED)
    for command in ("show job", "show job.1", "attempts job", "logs job", "logs -f job"):
        assert label in run(*command.split()).output
    assert run("logs", "job").stdout == "job.0.0\njob.1.0\n"
    with pytest.raises(JobFailed, match=label):
        JOB.wait()
    served.core.decide(EvictJobs(((NAME, get(served, "/v1/jobs/job")["job"]["index"]),), False))
    served.core.wait(100)
    assert get(served, "/v1/jobs", completed="true")["items"] == []
    for row in (JOB[1], JOB.failures[0], JOB.attempts[1]):
        assert (row.item, row.parameters) == (label, {"rate": 0.001, "seed": 1})
    run("fetch", "job", tmp_path / "to")
    assert (tmp_path / "to/instances.csv").read_text() == "number,rate,seed\n0,1e-3,0\n1,1e-3,1\n"


def test_other_users_see_no_parameters(served: ServedCluster) -> None:
    served.core.submit(grid={"word": "private1,private2"})
    served.finish("job.0.0", TaskState.FAILED)
    parts = ("", "/items", "/instances", "/attempts", "/report", "/definition")
    routes = ["/v1/tasks", *(f"/v1/jobs/job{part}" for part in parts)]
    assert all("private" in str(get(served, route)) for route in routes)
    served.caller = EVE
    assert not any("private" in str(get(served, route)) for route in routes)


def test_rows_of_a_file_and_options_are_combined(served: ServedCluster, tmp_path: Path) -> None:
    rows = tmp_path / "rows.csv"
    command = ["submit", "--name=job", "--project=none", f"--each-row={rows}", "--grid=seed=1-2"]
    command.append(f"--master={served.address}")
    for text, error in (("a,b\n1\n", "line 2"), ("a,a\n1,2\n", "distinct"), ("a\n", "needs a row")):
        rows.write_text(text)
        assert error in run(*command, "true").stderr
    rows.write_bytes(b'\xef\xbb\xbfid,layers\r\n007,"1,2"\r\n\r\n8,""\r\n')
    assert "given twice" in run(*command, "--grid=seed=3", "true").stderr
    assert run(*command, "--env=seed", "--", "echo", "{id}", "{layers}").exit_code == 0
    assert JOB[1].parameters == {"id": "007", "layers": "1,2", "seed": 2}
    assert JOB[2].parameters == {"id": "8", "layers": "", "seed": 1}


def test_a_listing_is_complete_or_says_what_it_lacks(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reports, "FAILURES_MAX", 1)
    monkeypatch.setattr(instance_rows, "INSTANCES_SHOWN", 1)
    monkeypatch.setattr(failure_groups, "GROUPS_MAX", 0)
    served.core.submit(count=6)
    for number in range(4):
        served.finish(f"job.{number}.0", TaskState.FAILED)
    assert get(served, "/v1/jobs/job")["omitted"] == {"instances": 1, "failures": 3}
    assert len(json.loads(run("show", "job", "--json").stdout)["failures"]) == 4
    assert len(JOB.failures) == 4
    shown = run("show", "job").stdout
    for remark in ("1 more unfinished instance", "1 more group", "3 more failures"):
        assert remark in shown


def test_a_string_of_digits_is_listed_as_a_number(served: ServedCluster) -> None:
    submit("true $v $w", name="job", items=[{"v": "1"}], grid={"w": ["1.0"]}, project="none")
    assert (JOB[0].item, JOB[0].parameters) == ("v=1 w=1.0", {"v": 1, "w": 1.0})


@pytest.mark.parametrize("is_evicted", [False, True])
def test_an_instance_says_that_its_old_attempts_are_dropped(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch, is_evicted: bool
) -> None:
    for package in ("registry.jobs", "views.jobs"):
        monkeypatch.setattr(f"trimast.master.{package}.attempts.EARLIER_MAX", 2)
    served.core.submit(count=2, retries=3)
    served.finish("job.0.0")
    failures = 1 if is_evicted else 3
    for attempt in range(failures):
        served.finish(f"job.1.{attempt}", TaskState.FAILED)
        served.core.wait(10_000)
    assert run("attempts", "job.1").stderr == ""
    served.finish(f"job.1.{failures}")
    if is_evicted:
        served.core.decide(EvictJobs(((NAME, served.core.job().index),), False))
        served.core.wait(100)
    assert run("attempts", "job.0").stderr == ""
    for name in ("job", "job.1"):
        assert "may be missing" in run("attempts", name).stderr
    with pytest.warns(PartialResults, match="may be missing"):
        assert JOB[1].attempts[0].attempt == 1


def test_fetched_instances_have_the_columns_of_the_table(
    served: ServedCluster, tmp_path: Path
) -> None:
    served.core.submit(grid={"instance": ["small"], "number": [7]})
    served.finish("job.0.0")
    JOB.fetch(tmp_path / "to")
    listing = (tmp_path / "to/instances.csv").read_text()
    assert listing == "number,instance,parameter.number\n0,small,7\n"
