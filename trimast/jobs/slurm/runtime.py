"""Gives a job the commands and the variables that it would have under Slurm."""

import math
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

from trimast.jobs.request import JobRequest
from trimast.jobs.slurm.request import Layout, Request
from trimast.jobs.slurm.steps import LONG_OPTIONS, SHORT_OPTIONS
from trimast.model.jobs.choices import BATCH_ENTRY, COUNT_MAX, SLURM_IDS
from trimast.model.jobs.gangs import distribute_tasks
from trimast.model.jobs.threads import OPENMP_VARIABLE
from trimast.model.units import parse_size_mib
from trimast.process.shell_code import MPI_GUARDS, load_shell_code


def add_slurm_commands(job: JobRequest) -> JobRequest:
    """Return a job with `nodes` whose command has `srun` and the variables of Slurm."""
    if tuple(job.words[: len(BATCH_ENTRY)]) == BATCH_ENTRY or not job.words:
        return job
    given = {name: job.verbatim.get(name) for name in ("nodes", "ntasks", "cpus", "gpus")}
    # The masters refuse the values that are left out here.
    sizes = {
        name: value
        for name, value in given.items()
        if isinstance(value, int | float) and 0 < value <= COUNT_MAX
    }
    exclusive = {"exclusive": bool(job.verbatim.get("exclusive"))}
    variables = {
        "TRIMAST_SLURM_RUNTIME": job.escape(load_runtime()),
        "SLURM_SUBMIT_DIR": ".",
        **describe_resources(Request([], sizes | exclusive, Layout.NODES)),
        SLURM_IDS: "",
    }
    command = ["/bin/sh", "-c", job.command] if isinstance(job.command, str) else job.words
    return job._replace(env={**variables, **job.env}, command=[*BATCH_ENTRY, *command])


def describe_resources(request: Request) -> dict[str, str]:
    """Return Slurm's variables for the nodes, tasks and resources of a job."""
    fields = request.fields
    tasks = request.tasks_per_node
    cpus = max(tasks, int(fields["cpus"]))
    gpus = math.ceil(fields.get("gpus", 0))
    cpus_per_task = cpus // tasks
    amounts = {
        "SLURM_CPUS_ON_NODE": cpus,
        "SLURM_JOB_CPUS_PER_NODE": _format_counts([cpus] * request.nodes),
        "SLURM_CPUS_PER_TASK": cpus_per_task,
        "SLURM_TASKS_PER_NODE": _format_counts(distribute_tasks(request.tasks, request.nodes)),
        "SLURM_GPUS": gpus * request.nodes,
        "SLURM_GPUS_ON_NODE": gpus,
        "SLURM_GPUS_PER_NODE": gpus,
        # The agent then omits the variables that would override a value that the script sets.
        OPENMP_VARIABLE: cpus_per_task,
    }
    if fields.get("exclusive"):
        amounts["TRIMAST_SLURM_EXCLUSIVE"] = 1
    # Lightning starts no processes of its own if it finds SLURM_NTASKS.
    if request.has_task_count:
        amounts |= dict.fromkeys(("SLURM_NTASKS", "SLURM_NPROCS"), request.tasks)
        amounts["SLURM_NTASKS_PER_NODE"] = tasks
    if request.find("gpus-per-task"):
        amounts["SLURM_GPUS_PER_TASK"] = gpus // tasks
    if "memory" in fields:
        memory_mib = int(parse_size_mib(str(fields["memory"])))
        amounts["SLURM_MEM_PER_NODE"] = memory_mib
        if request.find("mem-per-cpu"):
            amounts["SLURM_MEM_PER_CPU"] = memory_mib // cpus
        if gpus and request.find("mem-per-gpu"):
            amounts["SLURM_MEM_PER_GPU"] = memory_mib // gpus
    return {name: str(amount) for name, amount in amounts.items() if amount}


def _format_counts(counts: Iterable[int]) -> str:
    """Return a number for each node as Slurm writes them, such as `3,2(x4)`."""
    runs = ((count, len(list(run))) for count, run in groupby(counts))
    return ",".join(f"{count}(x{length})" if length > 1 else str(count) for count, length in runs)


def load_runtime() -> str:
    options = f"_short_options={SHORT_OPTIONS}\n_long_options={','.join(LONG_OPTIONS)}"
    paths = map(Path(__file__).with_name, ("srun.sh", "runtime.sh"))
    return f"{options}\n{load_shell_code(MPI_GUARDS, *paths)}"
