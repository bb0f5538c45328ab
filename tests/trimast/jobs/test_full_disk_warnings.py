"""A job says if a disk was full while its successful instances ran."""

import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.harness.clients.job_output import JOB, NAME, run
from tests.harness.clients.served_cluster import ServedCluster
from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.stored_jobs import StoreCluster
from trimast.cli.job.progress import JobWatch
from trimast.jobs import DiskWasFull, Job
from trimast.master.registry.jobs.attempts import (
    TEXTS_MAX,
    WARNINGS_MAX,
    Attempt,
    AttemptTable,
    EndReason,
)
from trimast.master.views.jobs.rows import job_row
from trimast.model.ids import AgentId, TaskId
from trimast.model.jobs.results import Upload
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState

NOTE = "the disk may have been full while 1 successful instance ran"


def succeed(cluster: JobCluster, task_id: str, summary: RunSummary) -> None:
    agent_id = next(agent for agent, tasks in cluster.running.items() if task_id in tasks)
    update = cluster.ended(TaskId(task_id), TaskState.FINISHED, agent_id)
    cluster.report_from(agent_id, replace(update, summary=summary))
    cluster.wait(30)


def test_all_views_of_a_job_have_the_warning(
    served: ServedCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    served.core.submit(count=2)
    served.finish("job.0.0")
    assert NOTE not in run("show", "job").stdout
    served.write("job.1.0", stdout="whole")
    succeed(served.core, "job.1.0", RunSummary(last_error_line="a warning"))
    assert NOTE in run("show", "job").stdout
    assert json.loads(run("show", "job", "--json").stdout)["job"]["done_on_full_disk"] == 1
    assert NOTE in "".join(served.client.explain("job"))
    assert NOTE in run("logs", "job").stderr
    assert NOTE in run("fetch", "job", tmp_path / "to").stderr
    with pytest.warns(DiskWasFull, match=NOTE):
        JOB.wait()
    with pytest.warns(DiskWasFull, match=NOTE):
        JOB.outputs()
    no_masters: Any = None
    assert JobWatch(no_masters, served.client, "job").wait() == 0
    assert NOTE in capsys.readouterr().err


def test_the_warning_outlives_a_failover_and_the_cluster(tmp_path: Path) -> None:
    cluster = StoreCluster()
    cluster.connect("a1", an_agent(cpus=4))
    cluster.submit(results=f"file://{tmp_path}")
    cluster.upload("job.0.0")
    succeed(cluster, "job.0.0", RunSummary(last_error_line="a warning", upload=Upload.STORED))
    cluster.write_manifests()
    cluster.fail_over()
    assert NOTE in job_row(cluster.registry, cluster.job()).reason
    with pytest.warns(DiskWasFull, match=NOTE):
        Job("job", results=f"file://{tmp_path}").outputs()


def test_the_warning_is_kept_in_a_job_with_the_most_messages() -> None:
    cluster = JobCluster()
    cluster.connect("a1", an_agent(cpus=4))
    cluster.submit()
    messages = {f"message {position}": position for position in range(1, TEXTS_MAX + 1)}
    cluster.registry.jobs.attempts.texts[NAME] = messages
    succeed(cluster, "job.0.0", RunSummary(last_error_line="a warning"))
    assert NOTE in job_row(cluster.registry, cluster.job()).reason


def test_warnings_cannot_grow_the_records_without_bound() -> None:
    table = AttemptTable()
    for number in range(2 * TEXTS_MAX):
        table.keep_warning(NAME, f"warning {number}")
    assert len(table.texts[NAME]) == TEXTS_MAX + WARNINGS_MAX


@given(st.lists(st.tuples(st.integers(0, 130), st.integers(0, 1), st.sampled_from(["", "line"]))))
def test_only_the_latest_attempts_count(endings: list[tuple[int, int, str]]) -> None:
    table = AttemptTable()
    # These take the positions of lines that fit into one byte.
    table.texts[NAME] = {str(position): position for position in range(1, 256)}
    is_warned = {}
    for attempt, (number, exit_code, line) in enumerate(endings):
        record = Attempt(number, attempt, AgentId("a1"), EndReason.EXITED, ended_at_ms=1)
        table.add(NAME, replace(record, exit_code=exit_code, last_error_line=line))
        is_warned[number] = exit_code == 0 and bool(line)
    restored = AttemptTable()
    for number, page in table.of(NAME).pages.items():
        restored.restore_page(NAME, number, page)
    assert restored.warned == table.warned
    assert table.warned.get(NAME, 0) == sum(is_warned.values())
