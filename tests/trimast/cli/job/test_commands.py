"""`trimast job ...` names what it cannot find."""

from typing import Any

from protos.trimast.v1 import jobs_pb2, jobs_pb2_grpc
from tests.trimast.cli.command import trimast
from tests.trimast.framework.fake_master import FakeMaster, run
from tests.trimast.jobs.test_client import leader


def test_the_output_of_an_unknown_instance_is_an_error() -> None:
    async def story() -> None:
        master = FakeMaster()
        master.jobs = jobs = leader()
        jobs.states["web"] = "running"
        async with master:
            result = await trimast("job", "logs", "web.9", "--master", master.address)
        assert (result.code, result.out) == (1, "")
        assert result.err == "trimast: no agent has output of web.9; see: trimast job show web\n"

    run(story())


class _Away(jobs_pb2_grpc.JobsServicer):
    """A job of which two of five instances are unreachable."""

    async def List(self, _request: Any, _context: Any) -> jobs_pb2.ListJobsReply:  # noqa: N802
        row = jobs_pb2.JobRow(name="web", state="running", count=5, running=3, unreachable=2)
        return jobs_pb2.ListJobsReply(jobs=[row])


def test_unreachable_instances_are_listed_apart_from_running_ones() -> None:
    async def story() -> None:
        master = FakeMaster()
        master.jobs = _Away()  # type: ignore[abstract]
        async with master:
            table = await trimast("jobs", "--master", master.address)
        names, row = (line.split() for line in table.out.splitlines())
        assert names[:5] == ["name", "state", "count", "running", "unreachable"]
        assert row[:5] == ["web", "running", "5", "3", "2"]

    run(story())


class _Unhealthy(jobs_pb2_grpc.JobsServicer):
    async def Show(self, _request: Any, _context: Any) -> jobs_pb2.ShowJobReply:  # noqa: N802
        row = jobs_pb2.InstanceRow(
            task_id="web.0.0", state="unhealthy", agent_id="S1", message="HTTP status 500"
        )
        return jobs_pb2.ShowJobReply(job=jobs_pb2.JobRow(name="web", count=1), instances=[row])


def test_an_unhealthy_instance_is_shown_with_the_reason() -> None:
    async def story() -> None:
        master = FakeMaster()
        master.jobs = _Unhealthy()  # type: ignore[abstract]
        async with master:
            shown = await trimast("job", "show", "web", "--master", master.address)
        assert "  web.0.0  unhealthy: HTTP status 500  S1\n" in shown.out
        assert "  1 instance: " in shown.out

    run(story())
