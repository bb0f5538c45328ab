"""Python functions run on real agents."""

import asyncio
import os
import subprocess
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tests.harness.conditions import eventually
from trimast import jobs
from trimast.jobs import CallFailed, Calls, JobFailed
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member


def where(cluster: ClusterFile) -> dict[str, Any]:
    return {"masters": cluster.master_addresses, "memory": 100}


def test_calls_survive_the_leader(quorum: ClusterFile, tmp_path: Path) -> None:
    gate = tmp_path / "gate"

    def wait(number: int) -> int:
        while number > 5 and not gate.exists():
            time.sleep(0.02)
        return number**2

    with ThreadPoolExecutor(1) as pool:
        mapped: Future[list[Any]] = pool.submit(
            lambda: jobs.map(wait, range(20), name="squares", chunk=5, **where(quorum))
        )
        assert eventually(lambda: any(row.running for row in _progress(quorum)))
        kill_member(cluster_in(quorum.directory), asyncio.run(leader_of(quorum, 20)).id)
        gate.touch()
        assert mapped.result() == [number**2 for number in range(20)]
    again = jobs.results("squares", masters=quorum.master_addresses)
    assert again == [number**2 for number in range(20)]


def _progress(cluster: ClusterFile) -> list[jobs.Progress]:
    try:
        return [jobs.Job("squares", tuple(cluster.master_addresses)).progress]
    except jobs.ClusterError:
        return []  # It is not submitted yet.


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can limit memory")
@pytest.mark.long
def test_calls_fail_alone_and_the_job_counts_them(shared_cluster: ClusterFile) -> None:
    def act(number: int) -> int:
        if number == 35:
            return len(b"x" * (300 << 20))
        if number == 70:
            return subprocess.call([sys.executable, "-c", "b'x' * (300 << 20)"]) * 0 + number
        return 1 // (number - 7) * 0 + number

    results = jobs.map(
        act, range(100), name="mixed", return_exceptions=True, **where(shared_cluster)
    )
    assert [at for at, each in enumerate(results) if each != at] == [7, 35, 70]
    assert isinstance(results[7], ZeroDivisionError)
    assert isinstance(results[35], CallFailed)
    assert "item 35 (35) of mixed: it was killed for lack of memory" in str(results[35])
    job = jobs.Job("mixed", tuple(shared_cluster.master_addresses))
    with pytest.raises(JobFailed):
        job.wait()
    assert job.calls == Calls(100, 97, 3)
    assert {each.reason for each in job.attempts} == {"exited"}
    again = jobs.results("mixed", masters=job.masters)
    assert list(map(type, again)) == list(map(type, results))


@pytest.mark.long
def test_results_and_counts_arrive_while_a_call_still_runs(shared_cluster: ClusterFile) -> None:
    options = {"name": "slow", "chunk": 3, **where(shared_cluster)}
    calls = jobs.as_completed(time.sleep, [0, 0, 600], **options)
    assert [next(calls), next(calls)] == [(0, None)] * 2
    job = jobs.Job("slow", tuple(shared_cluster.master_addresses))
    assert eventually(lambda: job.calls == Calls(3, 2, 0))
    del calls
    with pytest.raises(JobFailed, match="cancelled: its map was interrupted"):
        job.wait()


def test_a_map_with_a_failure_can_be_retried_at_once(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    late, masters = tmp_path / "late", shared_cluster.master_addresses
    options = {"name": "retried", "return_exceptions": True, **where(shared_cluster)}
    [error] = jobs.map(Path.read_text, [late], **options)
    assert isinstance(error, FileNotFoundError)
    late.write_text("here")
    assert jobs.Job("retried", tuple(masters)).retry()
    assert jobs.results("retried", masters=masters) == ["here"]
