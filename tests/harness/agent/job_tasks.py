"""Orders for instances of a job, their way over the link, and an agent's core that runs one."""

from typing import Any

from tests.harness.agent.one_agent import AGENT, on_disk, said, started, welcomed_agent
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import RunTasks
from trimast.agent.server.link_codec import order_from_proto
from trimast.master.server.agent_service import messages_from_orders
from trimast.model.agent_link import RunTask
from trimast.model.ids import JOBS, TaskId, TaskKey
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.info import JobInfo, options_of, run_info, task_of
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.validation import sample_ports
from trimast.protos.trimast.v1.agent_link_pb2 import MasterMessage

KEY = TaskKey(JOBS, TaskId("j.0.0"))
ENVIRONMENT = {"digest": "ab" * 32, "python": ">=3.11", "import_paths": ["src", "."]}
ENVIRONMENT_URI = {"value": f"trimast:#sha256={'ab' * 32}", "output_file": ENVIRONMENT_ARCHIVE}


def a_job(**fields: Any) -> JobInfo:
    return job_from_fields({"name": "j", "command": "true", **fields})


def order_for(job: JobInfo, number: int = 0) -> RunTask:
    """The order for an instance, without what a leader looks up in its registry."""
    peers = ("10.0.0.1",) * job.count if job.policy.is_gang else ()
    ports = tuple(port - number for port in sample_ports(job))
    task = run_info(job, number, 0, task_of(job, number, 0, AGENT, ports), peers)
    return RunTask(JOBS, task, 7, "user", options=options_of(job, number, task, peers))


def over_the_link(orders: list[RunTask]) -> list[RunTask]:
    """Encode orders as a master does, and return what an agent decodes."""
    messages = messages_from_orders(orders, epoch=1)
    return [order for message in messages for order in orders_in(message.SerializeToString())]


def orders_in(data: bytes) -> tuple[RunTask, ...]:
    decoded = order_from_proto(MasterMessage.FromString(data))
    assert isinstance(decoded, RunTasks), decoded
    return decoded.tasks


def agent_running(**fields: Any) -> Agent:
    agent = welcomed_agent()
    said(agent, RunTasks((order_for(a_job(**fields)),)))
    on_disk(agent)
    agent.handle(started(KEY), 0)
    on_disk(agent)
    return agent
