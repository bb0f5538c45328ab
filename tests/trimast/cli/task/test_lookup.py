"""Tasks are found without asking for all tasks, jobs and sandboxes."""

import asyncio
from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.harness.clients.fake_master import FakeMaster, a_row, run
from tests.harness.clients.served_cluster import ServedCluster
from trimast.cli.connection import Masters
from trimast.cli.task.lookup import NotStarted, has_ended, locate_task, wait_for_start
from trimast.master.views.rows import AgentRow, TaskRow
from trimast.model.task_lifecycle import TaskState
from trimast.net.client.http_peer import HttpPeer


@pytest.fixture(name="served")
def _served(tmp_path: Path) -> Iterator[ServedCluster]:
    with closing(ServedCluster(tmp_path)) as cluster:
        yield cluster


def test_an_instance_is_found_by_its_records(served: ServedCluster) -> None:
    masters: Any = SimpleNamespace(
        jobs=lambda: nullcontext(served.client),
        api=lambda: nullcontext(served.client.api),
        agent_at=lambda http, _key: HttpPeer(http),
    )
    served.core.submit(count=5, retries=1)
    with pytest.raises(NotStarted, match=r"job\.4 has not started") as waiting:
        locate_task(masters, "job.4", "")
    served.finish("job.0.0", TaskState.FAILED)
    wait_for_start(masters, waiting.value)
    served.finish("job.4.0")
    served.core.wait(70_000)
    found = [locate_task(masters, each, "")[0]["id"] for each in ("job.4", "job.0", "job.0.0")]
    assert found == ["job.4.0", "job.0.1", "job.0.0"]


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
