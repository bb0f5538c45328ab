"""A page of jobs costs the same in a deep queue, and the pages together have each job once."""

import asyncio
import json
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.line_counter import count_lines
from trimast.master.api.jobs.listing import select_jobs
from trimast.master.api.pages import PageRequest, encode_page
from trimast.master.registry.jobs.records import JobRecord, JobState
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs import explanations as job_explanations
from trimast.model.ids import JobName
from trimast.model.jobs.parser import job_from_fields

JOB = job_from_fields({"command": "true"})


def a_registry(index_of: dict[str, int]) -> RegistryState:
    registry = RegistryState()
    for name, index in index_of.items():
        registry.jobs.put(JobRecord(replace(JOB, name=JobName(name)), index, 0), 0)
    registry.changes.commit()
    return registry


def read_page(registry: RegistryState, page: PageRequest, state: JobState | None = None) -> Any:
    call: Any = SimpleNamespace(registry=registry, state=None)
    listing = select_jobs(
        call, completed=True, pattern="", labels=(), state=state, owner="", search=""
    )
    # The cleanup of `asyncio.run` would walk over the tasks that other tests have left behind.
    with closing(asyncio.new_event_loop()) as loop:
        return json.loads(loop.run_until_complete(encode_page(listing, page)))


@given(
    st.dictionaries(st.text("ab-", min_size=1, max_size=3), st.integers(1, 100)),
    st.integers(1, 5),
    st.booleans(),
)
def test_each_job_is_listed_once_while_listed_jobs_are_removed(
    index_of: dict[str, int], limit: int, reverse: bool
) -> None:
    registry = a_registry(index_of)
    listed: list[JobName] = []
    after: str | None = ""
    while after is not None:
        page = read_page(registry, PageRequest(limit, after, reverse))
        listed += [row["name"] for row in page["items"]]
        after = page["next"]
        if len(listed) % 2:
            registry.jobs.forget(listed[-1])
    assert listed == sorted(index_of, key=lambda name: (index_of[name], name), reverse=reverse)


@pytest.mark.parametrize("state", [None, *JobState])
def test_a_page_does_not_walk_over_the_queue(state: JobState | None) -> None:
    jobs = 3_000
    registry = a_registry({f"job-{index}": index for index in range(jobs)})
    middle = read_page(registry, PageRequest(jobs // 2))["next"]
    count_lines(lambda: read_page(registry, PageRequest(5, middle), state), lines_max=jobs)


def test_an_explanation_counts_only_the_head_of_the_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_explanations, "AHEAD_COUNTED_MAX", 2)
    cluster = JobCluster()
    cluster.connect("a1")
    for name in "abcde":
        cluster.submit(name=name, cpus=2)
    lines = job_explanations.explanation(cluster.leader.state, cluster.job("e"))
    assert "  ahead of it in the queue: at least 2 jobs with 2 waiting instances" in lines
