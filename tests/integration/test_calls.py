"""Python functions run on real agents."""

import asyncio
import os
import time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import joblib
import pytest

import trimast.jobs.joblib  # noqa: F401 - Registers the backend.
from tests.integration.conftest import StartCluster
from trimast import jobs
from trimast.jobs import JobFailed
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member


def where(cluster: ClusterFile) -> dict[str, Any]:
    return {"masters": cluster.master_addresses, "memory": 100}


def test_calls_survive_the_leader(start_cluster: StartCluster, tmp_path: Path) -> None:
    cluster = start_cluster(masters=3, agents=2)
    gate = tmp_path / "gate"

    def wait(number: int) -> int:
        while number > 5 and not gate.exists():
            time.sleep(0.02)
        return number**2

    with ThreadPoolExecutor(1) as pool:
        mapped: Future[list[Any]] = pool.submit(
            lambda: jobs.map(wait, range(20), name="squares", chunk=5, **where(cluster))
        )
        while not any(row.running for row in _progress(cluster)):
            time.sleep(0.05)
        kill_member(cluster_in(cluster.directory), asyncio.run(leader_of(cluster, 20)).id)
        gate.touch()
        assert mapped.result() == [number**2 for number in range(20)]
    again = jobs.results("squares", masters=cluster.master_addresses)
    assert again == [number**2 for number in range(20)]


def _progress(cluster: ClusterFile) -> list[jobs.Progress]:
    try:
        return [jobs.Job("squares", tuple(cluster.master_addresses)).progress]
    except jobs.ClusterError:
        return []  # It is not submitted yet.


def test_a_process_that_ends_fails_its_calls(shared_cluster: ClusterFile) -> None:
    def end(number: int) -> int:
        if number:
            os.write(2, b"no space")
            os._exit(3)
        return number

    with pytest.raises(JobFailed, match=r"(?s)status 3.*no space"):
        jobs.map(end, [0, 1], **where(shared_cluster))
    results = jobs.map(end, [0, 1], chunk=1, return_exceptions=True, **where(shared_cluster))
    assert results[0] == 0
    assert isinstance(results[1], JobFailed)


def test_programs_that_use_executors_or_joblib_run_unchanged(shared_cluster: ClusterFile) -> None:
    with jobs.Executor(**where(shared_cluster)) as executor:
        assert list(executor.map(pow, [2, 3], [4, 5])) == [16, 243]
        failed = executor.submit(int, "x")
        assert isinstance(failed.exception(), ValueError)
    with pytest.raises(RuntimeError, match="after shutdown"):
        executor.submit(int)
    with joblib.parallel_backend("trimast", **where(shared_cluster)):
        results = joblib.Parallel()(joblib.delayed(pow)(number, 2) for number in range(50))
    assert results == [number**2 for number in range(50)]
