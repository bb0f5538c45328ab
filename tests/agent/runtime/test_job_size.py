"""A task of a job knows its CPUs and memory."""

import subprocess
import sys
from typing import Any

import pytest

from trimast.agent.runtime.job_size import size_of
from trimast.model.jobs.parser import job_from_fields


def variables_of(**fields: Any) -> dict[str, str]:
    task = job_from_fields({"command": "true", **fields}).run.template
    return dict(size_of(task.resources, task.limits, 0).apply(task).command.environment)


@pytest.mark.parametrize(
    ("fields", "default_mib", "limit_mib", "score"),
    [
        ({}, 0, 0, 1000),
        ({}, 700, 700, 1000),
        ({"memory": 200}, 700, 200, 0),
        ({"resources": "mem:200"}, 700, 200, 0),
        ({"memory_limit": 64}, 700, 64, 0),
        ({"memory": 200, "memory_limit": "1G"}, 700, 1024, 500),
    ],
)
def test_the_limit_and_the_order_of_victims_follow_from_the_fields(
    fields: dict[str, Any], default_mib: int, limit_mib: int, score: int
) -> None:
    task = job_from_fields({"command": "true", **fields}).run.template
    size = size_of(task.resources, task.limits, default_mib)
    assert (size.rss_bytes >> 20, size.oom_score_adj) == (limit_mib, score)


@pytest.mark.parametrize(("cpus", "threads"), [(0.1, "1"), (2.5, "2"), (8, "8")])
def test_libraries_start_no_more_threads_than_the_task_has_cpus(cpus: float, threads: str) -> None:
    found = variables_of(cpus=cpus, memory=200, memory_limit=300)
    assert (found["TRIMAST_CPUS"], found["OPENBLAS_NUM_THREADS"]) == (threads, threads)
    assert (found["TRIMAST_MEMORY_MIB"], found["TRIMAST_MEMORY_LIMIT_MIB"]) == ("200", "300")


def test_nothing_overrides_the_number_of_threads_that_the_job_sets() -> None:
    found = variables_of(env={"OMP_NUM_THREADS": "8", "GOMAXPROCS": "3"})
    assert (found["OMP_NUM_THREADS"], found["GOMAXPROCS"]) == ("8", "3")
    assert "OPENBLAS_NUM_THREADS" not in found


def test_torchrun_waits_for_the_whole_grace_period() -> None:
    assert variables_of(kill_grace="2m")["TORCH_ELASTIC_SHUTDOWN_TIMEOUT"] == "120"


def test_a_program_may_ask_for_more_threads_than_the_default() -> None:
    assert "OMP_THREAD_LIMIT" not in variables_of(cpus=1)


@pytest.mark.parametrize("name", ["RAYON_NUM_THREADS", "ORT_INTRA_OP_NUM_THREADS", "MC_CORES"])
def test_libraries_without_openmp_are_sized_too(name: str) -> None:
    assert variables_of(cpus=3)[name] == "3"


@pytest.mark.parametrize(("env", "output"), [({}, b"begun\n"), ({"PYTHONUNBUFFERED": ""}, b"")])
def test_the_output_of_a_stopped_python_program_is_kept_unless_it_opts_out(
    env: dict[str, str], output: bytes
) -> None:
    command = [sys.executable, "-S", "-c", "import os; print('begun'); os.kill(os.getpid(), 15)"]
    stopped = subprocess.run(command, env=variables_of(env=env), capture_output=True, check=False)
    assert stopped.stdout == output
