"""The size of a job, and the properties that its record derives."""

from msgspec.structs import replace

from tests.harness.registry.job_story import job_info
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.master.registry.jobs.sizes import size_of_info
from trimast.model.jobs.parser import job_from_fields
from trimast.model.status_update import CallCounts


def size(**more: object) -> int:
    return size_of_info(job_from_fields({"name": "a", "command": "x", **more}))


def test_all_texts_count() -> None:
    least = size()
    assert 0 < least < 1_000
    assert size(items=[""] * 10_000) - least == 560_000 + 40 * 9_999
    assert size(items=["x" * 1_000] * 10) - least == 10_560 + 40 * 9
    assert size(items=["\u00fc" * 1_000] * 10) - least == 40_560 + 40 * 9
    assert size(labels={"a": "x" * 5_000}) - least >= 5_000
    assert size(env={"A": "x" * 5_000}) - least >= 5_000


def test_only_a_waiting_instance_without_failures_or_losses_has_done_its_work() -> None:
    waiting = Instance(0, is_running=False)
    assert waiting.has_done_its_work
    for instance in (Instance(0), replace(waiting, failures=1), replace(waiting, losses=1)):
        assert not instance.has_done_its_work


def test_unstarted_instances_are_the_new_and_the_retried_ones() -> None:
    job = JobRecord(job_info(count=4), 1, 0, next=2, done=1, again=0b10, withdrawn=0b1000)
    assert list(filter(job.is_unstarted, range(6))) == [1, 2]
    assert not replace(job, next=4).has_surplus


def test_calls_are_counted_by_instance_and_summed_in_the_result() -> None:
    job = JobRecord(job_info(count=2).with_run(calls=10), 1, 0)
    assert job.result.call_counts == b""
    second = job.counting_calls(1, CallCounts(3, 0))
    both = second.counting_calls(0, CallCounts(1, 1))
    assert both.result.call_counts == job.counting_calls(0, CallCounts(4, 1)).call_counts
    assert replace(both, again=1).without_repeated_calls().call_counts == second.call_counts
