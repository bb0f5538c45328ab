"""The order in which jobs of a role are served."""

from typing import Any

from trimast.master.leader.scheduler.memory.queue import JobQueue, QueuePolicy
from trimast.master.leader.scheduler.memory.user_usage import JobUse
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.parser import job_from_fields

CLUSTER = {"cpus": 100_000, "mem": 100_000_000}


def a_job(name: str, **fields: Any) -> JobInfo:
    return job_from_fields({"name": name, "command": ["x"], "cpus": 1, "count": 100, **fields})


def test_higher_priorities_come_first_then_older_jobs() -> None:
    queue = JobQueue(cluster=CLUSTER)
    for index, job in enumerate((a_job("a"), a_job("b", priority=5), a_job("c"))):
        queue.add(job, "ann", index, 0)
    assert [*queue.of("*")] == ["b", "a", "c"]


def count_use(queue, job, user, running):
    held = ((job.policy.role, job.run.template.resources.times(running)),)
    queue.count_use(job.name, JobUse(user, user, held, running) if running else None)


def test_the_job_that_uses_least_comes_first() -> None:
    queue = JobQueue(cluster=CLUSTER)
    queue.add(a_job("a"), "ann", 1, running=3)
    queue.add(a_job("b"), "ann", 2, running=1)
    assert [*queue.of("*")] == ["b", "a"]
    queue.add(a_job("b"), "ann", 2, running=9)
    assert [*queue.of("*")] == ["a", "b"]


def test_the_client_that_uses_least_comes_first_however_many_jobs_others_have() -> None:
    queue = JobQueue(cluster=CLUSTER)
    large = a_job("large")
    count_use(queue, large, "ann", 50)
    queue.add(a_job("first"), "ann", 1, 0)
    queue.add(a_job("second"), "ann", 2, 0)
    queue.add(a_job("single"), "bob", 3, 0)
    assert [*queue.of("*")] == ["single", "first", "second"]
    count_use(queue, large, "ann", 0)
    assert [*queue.of("*")] == ["first", "second", "single"]


def test_each_role_has_its_own_queue() -> None:
    queue = JobQueue(cluster=CLUSTER)
    queue.add(a_job("a", role="x", priority=9), "ann", 1, 0)
    queue.add(a_job("b", role="y"), "ann", 2, 0)
    assert (queue.roles, [*queue.of("x")], [*queue.of("y")]) == (["x", "y"], ["a"], ["b"])


def test_other_orders() -> None:
    by_age = JobQueue(QueuePolicy.AGE, CLUSTER)
    by_need = JobQueue(QueuePolicy.NEED, CLUSTER)
    for queue in (by_age, by_need):
        queue.add(a_job("big", cpus=8), "ann", 1, 50)
        queue.add(a_job("tiny"), "bob", 2, 0)
    assert [*by_age.of("*")] == ["big", "tiny"]
    assert [*by_need.of("*")] == ["tiny", "big"]


def test_a_removed_job_is_not_served() -> None:
    queue = JobQueue(cluster=CLUSTER)
    queue.add(a_job("a"), "ann", 1, 0)
    queue.remove(a_job("a").name)
    assert ([*queue.of("*")], len(queue), queue.roles) == ([], 0, [])


def test_a_job_is_next_if_it_would_be_the_first_after_an_instance_finishes() -> None:
    queue = JobQueue(cluster=CLUSTER)
    mine, same, other = a_job("mine"), a_job("same"), a_job("other")
    for job, client, index in ((mine, "ann", 1), (same, "ann", 2), (other, "bob", 3)):
        count_use(queue, job, client, 4)
        queue.add(job, client, index, 4)
    assert next(queue.of("*")) == "other", "ann has twice as much"
    assert not queue.is_next(mine, "ann", 1)
    assert queue.is_next(other, "bob", 3)
    count_use(queue, other, "bob", 8)
    queue.add(other, "bob", 3, 8)
    assert queue.is_next(mine, "ann", 1)
    assert queue.is_next(same, "ann", 2), "it would use less than the other job of ann"
    queue.add(a_job("urgent", priority=20), "bob", 4, 0)
    assert not queue.is_next(mine, "ann", 1)


def test_jobs_that_are_served_by_age_are_next_by_age() -> None:
    queue = JobQueue(QueuePolicy.AGE, CLUSTER)
    old, new = a_job("old"), a_job("new")
    queue.add(old, "ann", 1, 50)
    queue.add(new, "bob", 2, 0)
    assert queue.is_next(old, "ann", 1)
    assert not queue.is_next(new, "bob", 2)
