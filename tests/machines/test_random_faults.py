"""Random machine faults under load, judged by what the tasks record outside the machines.

FAULTS is the number of faults, and SEED repeats their sequence.
"""

import os
import secrets
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.harness.machines.cluster import ADMIN, DEVELOPER, MachineCluster
from tests.harness.machines.faults import LOST_AFTER_S, RandomFaults
from tests.harness.machines.records import PRINT_OUTPUT, expected_outputs
from trimast.jobs import Job
from trimast.jobs.errors import ResultsMissing
from trimast.net.errors import ClusterError

FAULTS = int(os.environ.get("FAULTS", "200"))
COUNT = 6
REPLICAS = 3
WORK = f"sleep $((TRIMAST_TASK_NUMBER / 2)).$((TRIMAST_TASK_NUMBER % 2 * 4)); {PRINT_OUTPUT}"
"""Takes 0 to 2.4 s, so that a fault meets instances in every phase."""


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """A job whose submission has succeeded."""

    job: Job
    owner: str
    is_at_most_once: bool


def submit_round(cluster: MachineCluster, number: int) -> list[Acknowledged]:
    owner = (ADMIN, DEVELOPER)[number % 2]
    options = {"count": COUNT, "strategy": "spread"}
    with cluster.acting_as(owner):
        array = cluster.submit(f"array-{number}", WORK, lost_after=f"{LOST_AFTER_S}s", **options)
        once = cluster.submit(f"once-{number}", WORK, at_most_once=True, **options)
    return [
        Acknowledged(array, owner, is_at_most_once=False),
        Acknowledged(once, owner, is_at_most_once=True),
    ]


def wrong_reads(cluster: MachineCluster, submitted: Acknowledged) -> Iterator[str]:
    """Read the output of a job that is done. The read may fail, but must not be wrong."""
    job = submitted.job
    with cluster.acting_as(submitted.owner):
        if job.state != "done":
            return
        try:
            outputs = job.outputs()
        except ResultsMissing:
            return
    if outputs != expected_outputs(job.name, COUNT):
        sizes = {number: len(output) for number, output in outputs.items()}
        yield f"{job.name} was read without an error, but is wrong; its sizes are {sizes}"


def wrong_ends(cluster: MachineCluster, submitted: Acknowledged) -> Iterator[str]:
    """Wait for the end of a job, and compare it with the records. A lost job has no end."""
    job = submitted.job
    cluster.wait_until(lambda: job.state in ("done", "failed"), f"{job.name} ends")
    failures = job.failures
    succeeded = set(range(COUNT)) - {failure.number for failure in failures}
    if never_ended := succeeded - {end.number for end in cluster.records.of("end", job.name)}:
        yield f"{job.name} counts {never_ended} as done, which never ran to their end"
    if submitted.is_at_most_once:
        started = [start.number for start in cluster.records.of("start", job.name)]
        if len(started) != len(set(started)):
            yield f"{job.name} has started an instance twice: {sorted(started)}"
    elif failures:
        yield f"{job.name} has failed because of the platform: {failures[0].message}"


def unreported_losses(cluster: MachineCluster, job: Job) -> Iterator[str]:
    """Check that missing output is reported with a command, and that this command restores it."""
    try:
        job.outputs()
    except ResultsMissing:
        if "--lost" not in cluster.command("job", "show", job.name).output:
            yield f"{job.name} has lost results, and `job show` does not say so"
        try:
            job.retry(lost=True)
        except ClusterError as error:
            yield f"{job.name} cannot be recomputed: {error}"
            return
        job.wait(60)
        if job.outputs() != expected_outputs(job.name, COUNT):
            yield f"{job.name} is wrong after its lost results were recomputed"


def repeated_attempts(cluster: MachineCluster) -> list[str]:
    starts = Counter((run.job, run.number, run.attempt) for run in cluster.records.of("start"))
    return [
        f"{attempt} has started {count} times" for attempt, count in starts.items() if count > 1
    ]


def running_replicas(cluster: MachineCluster) -> int:
    count = "pgrep --count --full --exact 'sleep infinity'"
    return sum(int(machine.try_run(count).output) for machine in cluster.masters)


@pytest.mark.timeout(300 + 30 * FAULTS)
def test_random_machine_faults_break_no_promise(cluster: MachineCluster) -> None:
    seed = int(os.environ.get("SEED", secrets.randbelow(1_000_000)))
    print(f"FAULTS={FAULTS} SEED={seed}")
    cluster.start(masters=3, has_short_timeouts=True)
    for machine in cluster.masters:
        cluster.join(machine)
    service = cluster.submit("service", service=True, count=REPLICAS, lost_after=f"{LOST_AFTER_S}s")
    faults = RandomFaults(cluster, seed)

    jobs: list[Acknowledged] = []
    problems: list[str] = []
    began_s = time.monotonic()
    for number in range(FAULTS):
        jobs += submit_round(cluster, number)
        description = faults.inject()
        print(f"{time.strftime('%X')} fault {number}: {description}", flush=True)
        for submitted in jobs[-6:]:
            problems += wrong_reads(cluster, submitted)
    print(f"{(time.monotonic() - began_s) / FAULTS:.1f} s per fault")

    for submitted in jobs:
        with cluster.acting_as(submitted.owner):
            problems += wrong_ends(cluster, submitted)
            problems += wrong_reads(cluster, submitted)
            if not submitted.is_at_most_once and submitted.job.state == "done":
                problems += unreported_losses(cluster, submitted.job)
    problems += repeated_attempts(cluster)
    print(f"{len(jobs)} jobs, {len(cluster.records.of('start'))} attempts", *problems, sep="\n")
    cluster.wait_until(lambda: service.progress.running == REPLICAS, "the service runs", 360)
    cluster.wait_until(lambda: running_replicas(cluster) == REPLICAS, "only its replicas run")
    status = cluster.status()
    print(status.output)
    # Only lost results of at-most-once jobs and refused clones may still need a person.
    assert status.code == 0 or "--lost" in status.output or "trimast join" in status.output
    assert problems == []
