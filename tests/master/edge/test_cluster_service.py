"""Listings of the gRPC service for operators."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from google.protobuf.message import Message

from master.edge.cluster_service import ClusterService
from protos.trimast.v1 import cluster_pb2
from tests.master.edge.fake_context import FakeContext
from tests.master.led_cluster import (
    AGENT,
    FRAMEWORK,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
)
from trimast.edge.access.access_log import AccessLog


def follower(cluster: LedCluster, backup_sender: object = None) -> ClusterService:
    leader_check = SimpleNamespace(
        leadership=SimpleNamespace(leader=None),
        replicated_log=SimpleNamespace(status=lambda: SimpleNamespace(applied_index=9)),
    )
    registry_log = SimpleNamespace(state=cluster.registry)
    return ClusterService(
        cast(Any, leader_check), cast(Any, registry_log), cast(Any, backup_sender), cast(Any, None)
    )


def test_listings_have_the_applied_index() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()

    async def story() -> None:
        service = follower(cluster)
        context: FakeContext[Message] = FakeContext()
        asked: Any = context
        await service.ListAgents(cluster_pb2.ListAgentsRequest(), asked)
        await service.ListFrameworks(cluster_pb2.ListFrameworksRequest(), asked)
        await service.ListTasks(cluster_pb2.ListTasksRequest(), asked)
        await service.ListTasks(cluster_pb2.ListTasksRequest(framework_id="other"), asked)
        agents, frameworks, tasks, none = cast(list[Any], context.sent)
        assert [(row.id, row.resources, row.used) for row in agents.agents] == [
            (AGENT, "cpus:2;mem:1024", "cpus:1;mem:512")
        ]
        assert [(row.id, row.state) for row in frameworks.frameworks] == [(FRAMEWORK, "active")]
        [task] = tasks.tasks
        assert (task.id, task.fence, task.HasField("exit_code")) == (TASK, fence, False)
        assert len(none.tasks) == 0
        for portion in context.sent:
            said = cast(Any, portion)
            assert (said.leading, said.applied_index) == (False, 9)

    asyncio.run(story())


def test_a_backup_of_any_master_is_in_its_access_log(tmp_path: Path) -> None:
    """The registry has the environments of all tasks, and this master may know no leader."""

    class Sender:
        async def send(self, _context: object, *, leading: bool) -> None:
            assert not leading

    cluster = a_cluster_with_agent_and_framework()
    log = AccessLog(tmp_path)
    log.begin_call("10.0.0.7")
    asked: Any = FakeContext()
    request = cluster_pb2.BackupRequest(any_master=True)
    asyncio.run(follower(cluster, Sender()).Backup(request, asked))
    [line] = log.file.lines()
    assert json.loads(line)["action"].startswith("read the whole registry")
