"""Tasks are found without asking for all tasks, jobs and sandboxes."""

import asyncio

import pytest

from master.views.rows import AgentRow, TaskRow
from tests.trimast.framework.fake_master import FakeMaster, a_row, run
from tests.trimast.jobs.fake_jobs import a_job, an_instance, details
from trimast.cli.connection import Masters
from trimast.cli.task.lookup import NotStarted, has_ended, locate_task, wait_for_start

NEW = an_instance(number=3, state="waiting")
RUNNING = an_instance(number=3, state="running", task_id="job.3.0", agent_http="a:1")


def test_a_waiting_instance_costs_one_question_at_a_time() -> None:
    async def story() -> None:
        master = FakeMaster()
        rows = [NEW, NEW, NEW, RUNNING, RUNNING]
        master.api.responses["GET /v1/jobs/job"] = lambda _: details(
            a_job("job"), instances=[rows.pop(0)]
        )
        async with master:
            masters = Masters((master.address,), timeout_s=10)
            with pytest.raises(NotStarted, match=r"job\.3 has not started") as waiting:
                await asyncio.to_thread(locate_task, masters, "job.3", "")
            await asyncio.to_thread(wait_for_start, masters, waiting.value)
            row, agent = await asyncio.to_thread(locate_task, masters, "job.3", "")
        assert (row["id"], agent.address, rows) == ("job.3.0", "a:1", [])
        # Once before and once after the wait; never all tasks, and no agents.
        assert [
            each.query.get("task_id")
            for each in master.api.received
            if "instance" not in each.query
        ] == ["job.3", "job.3"]

    run(story())


def test_a_task_and_its_agent_are_asked_for_by_their_ids() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            for name in ("1", "2"):
                master.agents.append(a_row(AgentRow, id=f"a{name}", http=f"a{name}:1"))
                master.tasks.append(
                    a_row(TaskRow, id=f"t{name}", state="running", fence=1, agent_id=f"a{name}")
                )
            masters = Masters((master.address,), timeout_s=10)
            row, agent = await asyncio.to_thread(locate_task, masters, "t2", "")
            assert (row["id"], agent.address) == ("t2", "a2:1")
            assert not await asyncio.to_thread(has_ended, masters, "t2", "")
        queries = [each.query for each in master.api.received]
        assert [each.get("task_id") or each["name"] for each in queries] == ["t2", "a2", "t2"]

    run(story())
