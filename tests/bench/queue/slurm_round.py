"""Measures a real Slurm with one filled queue. Its single node has the CPUs of all our agents.

It has one controller, and no blocking queries or metrics. Each submission is a process of `sbatch`,
so compare the controller's CPU time as well as the rate.
"""

import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from tests.bench.queue.workload import (
    AGENT_CPUS,
    AGENTS,
    CLIENTS,
    Figure,
    Figures,
    QueuedJob,
    StartCounter,
    measure_starts,
    measure_submissions,
    time_ms,
)
from tests.harness.programs.slurm import Slurm, start_slurm

PORT: Final = 26821


def measure_slurm(directory: Path, jobs: Sequence[QueuedJob]) -> Figures:
    cpus = AGENTS * AGENT_CPUS
    with start_slurm(directory, port=PORT, cpus=cpus, jobs_max=2 * len(jobs)) as slurm:
        pid = int((directory / "slurmctld.pid").read_text())
        starts = StartCounter(directory)
        blocker = QueuedJob("blocker", cpus, memory_mib=32)
        _submit(slurm, [blocker], f"{starts.command}; exec sleep 86400")
        starts.wait_for(1)
        figures = measure_submissions(pid, len(jobs), lambda: _submit(slurm, jobs, starts.command))
        assert len(slurm.run("squeue", "--noheader", "--states=pending").splitlines()) == len(jobs)
        figures[Figure.STATUS] = time_ms(lambda: slurm.run("sinfo"))
        figures[Figure.LISTING] = time_ms(lambda: slurm.run("squeue"))
        slurm.run("scancel", "--name=blocker")
        figures |= measure_starts(pid, starts, len(jobs))
        # Otherwise jobs would keep starting while the queue is cancelled.
        slurm.run("scontrol", "update", "PartitionName=batch", "State=DOWN")
        return figures


def _submit(slurm: Slurm, jobs: Sequence[QueuedJob], command: str) -> None:
    def run_sbatch(job: QueuedJob) -> None:
        size = (f"--cpus-per-task={job.cpus}", f"--mem={job.memory_mib}")
        options = ("--quiet", "--output=/dev/null", f"--job-name={job.name}", f"--wrap={command}")
        subprocess.run(["sbatch", *size, *options], env=slurm.environment, check=True)

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(run_sbatch, jobs))
