"""Instances that are being lined up."""

from master.jobs.lines import PendingPrefetches
from master.registry.jobs.lining_up import PrefetchInstances, PrefetchQueue
from trimast.model.ids import JobName, TaskId

JOB = JobName("job")


def test_an_instance_is_lined_up_once() -> None:
    lines = PendingPrefetches()
    first = PrefetchInstances(JOB, (PrefetchQueue(TaskId("job.0.0"), (2, 3)),))
    second = PrefetchInstances(JOB, (PrefetchQueue(TaskId("job.1.0"), (4,)),))
    lines.begin(first)
    lines.begin(second)
    assert lines.numbers == {JOB: {2, 3, 4}}
    lines.end(first)
    assert (lines.numbers, lines.extended) == ({JOB: {4}}, {"job.1.0"})
    lines.end(second)
    assert (lines.numbers, lines.extended) == ({}, set())
