"""Requests that wait for the end of a job."""

import asyncio

from master.edge.jobs.waiting import JobWaiters
from tests.master.job_cluster import JobCluster
from trimast.model.ids import JobName

JOB = JobName("job")
FOR_EVER_MS = 10_000


def test_a_request_is_answered_as_soon_as_the_job_has_ended() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(count=2)
    waits = JobWaiters(cluster.registry)

    async def story() -> None:
        waiting = asyncio.create_task(waits.wait_until_finished(JOB, FOR_EVER_MS))
        await asyncio.sleep(0)
        for task_id in ("job.0.0", "job.1.0"):
            assert not waiting.done()
            cluster.end(task_id)
            waits.changed()
            waits.changed()
            await asyncio.sleep(0)
            await asyncio.sleep(0)
        await asyncio.wait_for(waiting, 1)
        await waits.wait_until_finished(JOB, FOR_EVER_MS)
        await waits.wait_until_finished(JobName("unknown"), FOR_EVER_MS)

    asyncio.run(story())


def test_it_is_answered_after_its_time_too() -> None:
    cluster = JobCluster()
    cluster.submit()
    waits = JobWaiters(cluster.registry)
    asyncio.run(waits.wait_until_finished(JOB, 1))
    waits.changed()  # Nobody waits any more, so this needs no event loop.
