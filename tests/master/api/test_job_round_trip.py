"""Jobs in the log and in snapshots come out as they went in."""

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.records import Drain
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.model.task_lifecycle import TaskState


def test_jobs_survive_a_snapshot() -> None:
    cluster = JobCluster()
    agent = cluster.connect("a1", an_agent(cpus=3))
    cluster.submit(count=10, retries=1)
    cluster.end("job.0.0")
    cluster.end("job.1.0", state=TaskState.FAILED)
    cluster.submit(name="other", command=["x"], service=True)
    cluster.submit(name="each", cron="* * * * *")
    cluster.wait(61_000)
    cluster.submit(name="other", command=["y"], service=True)
    schedule = cluster.job("each").schedule
    assert schedule is not None
    assert schedule.runs
    cluster.decide(DrainAgent(agent, Drain(7)))
    assert cluster.job("other").is_updating
    reading = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(cluster.registry)):
        reading.take(chunk)
    assert reading.is_complete
    assert reading.state == cluster.registry
