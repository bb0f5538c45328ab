"""Machines die for good, and leaders fail, while jobs end. No job that is done loses a result.

SEEDS=500 runs more seeds than usual; SEED=7 repeats that one.
"""

import pytest

from tests.simulation.cluster.verdicts import seeds
from tests.simulation.machines.cluster import SimulatedMachines
from tests.simulation.machines.machine import DiskImage
from tests.simulation.seeds import with_long
from trimast.master.registry.jobs.records import JobState

LOSSES = 3
COUNT = 5
REPAIR_MS = 150_000


def check_results(cluster):
    jobs = cluster.registry.jobs
    for name in jobs.finished:
        job = jobs.records[name]
        assert jobs.state_of(job) is JobState.DONE
        for attempt in map(jobs.attempts.of(name).latest, range(job.info.count)):
            machines = filter(None, map(cluster.find_running, attempt.holders))
            result = (name, attempt.number, attempt.attempt)
            is_held = any(machine.has_result(*result) for machine in machines)
            assert is_held, f"seed {cluster.seed}: {result} is lost"


def lose_a_machine(cluster, number):
    random = cluster.world.random
    jobs = cluster.registry.jobs
    is_gang = random.random() < 0.3
    name = cluster.submit(f"array-{number}", count=COUNT, gang=is_gang, strategy="spread")
    cluster.submit(f"single-{number}")
    moments = [
        lambda: jobs.records[name].done > 0,
        lambda: jobs.records[name].done == COUNT,
        lambda: name in jobs.finished,
    ]
    cluster.until(random.choice(moments), 60_000)
    if random.random() < 0.5:
        cluster.kill_leader()
        cluster.wait(random.choice((0, 300, 1_500)))
    used = random.choice(jobs.attempts.of(name).ran_on)
    cluster.cut_power(cluster.find_running(used))
    if random.random() < 0.5:
        cluster.wait(random.randint(0, 40_000))
        cluster.kill_leader()
    check_results(cluster)
    cluster.add_machine(DiskImage())
    cluster.wait(REPAIR_MS)
    assert len(jobs.finished) == len(jobs.records)
    check_results(cluster)


@pytest.mark.parametrize("seed", with_long(seeds(), short=2, step=1))
def test_every_result_of_a_done_job_outlives_its_machine(seed):
    cluster = SimulatedMachines(seed, 3)
    for number in range(LOSSES):
        lose_a_machine(cluster, number)
