"""Orders to run tasks, between masters and agents."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest
from msgspec.structs import replace

from tests.harness.agent.full_messages import FULL_SOURCE
from tests.harness.agent.job_tasks import a_job, order_for, orders_in, over_the_link
from tests.harness.agent.one_agent import run_order
from tests.harness.master.agent_service import HELLO, Master
from tests.harness.mesos.full_task import DISCOVERY, FULL, LABELS
from tests.harness.recorded_bytes import assert_as_recorded
from trimast.agent.server.link_codec import order_from_proto
from trimast.master.server.agent_service import messages_from_orders
from trimast.model.agent_link import FrameworkChanged, LinkId, RunTask, TaskSecret
from trimast.model.checks import Check, Probe, ProbeKind
from trimast.model.container import ContainerInfo, ImageInfo, Rlimit
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorId, FrameworkId, JobName, TaskId
from trimast.model.jobs.checkpoints import CheckpointPlan
from trimast.model.jobs.process_options import DEFAULT_OPTIONS
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind
from trimast.protos.trimast.v1.agent_link_pb2 import AgentMessage, Launch, LaunchTemplate
from trimast.protos.trimast.v1.task_pb2 import Task

RECORDED: Final = Path(__file__).parent / "recorded"
JOB_FIELDS: Final = json.loads((RECORDED / "jobs.json").read_text(encoding="ascii"))
"""The fields of jobs, by name."""
ORDER: Final = order_for(a_job())
GROUP: Final = ExecutorInfo(ExecutorId("group"), ExecutorKind.DEFAULT)
FRAMEWORK: Final = FrameworkInfo("f", capabilities=frozenset({"MULTI_ROLE"}), labels=LABELS)
FRAMEWORK_ORDER: Final = RunTask(
    framework_id=FrameworkId("f"),
    task=replace(FULL, executor=GROUP, discovery=DISCOVERY),
    fence=7,
    user="ann",
    ends_with_agent=True,
    framework=FRAMEWORK,
    group_size=2,
)
UNKNOWN_FIELD: Final = bytes([0xFA, 0x7D, 1, 65])


def order_of(name: str) -> RunTask:
    return order_for(a_job(**JOB_FIELDS[name]))


def encode(order: RunTask) -> bytes:
    [message] = messages_from_orders([order], epoch=1)
    return message.SerializeToString()


def test_orders_are_written_as_recorded() -> None:
    written = [(name, encode(order_of(name))) for name in JOB_FIELDS]
    written.append(("framework", encode(FRAMEWORK_ORDER)))
    assert_as_recorded(RECORDED / "launches", written)


def test_what_the_leader_adds_reaches_the_agent() -> None:
    order = replace(
        order_for(a_job(health={"command": "true"})),
        role="web",
        owner="ann",
        predecessor=TaskId("j.1.0"),
        results=ResultPlan(("*.csv",), "file:///srv", "j/0/0", True, False),
        inputs=(JobInput(JobName("first"), "file:///srv", "first", (0, 2)),),
        secrets=(TaskSecret("PASSWORD", "PW", "pw", b"value"),),
        checkpoint=CheckpointPlan("ckpt", FULL_SOURCE.id, FULL_SOURCE, is_taken_after_success=True),
    )
    assert over_the_link([order]) == [order]


@pytest.mark.parametrize(
    "fields",
    [
        {"executor": ExecutorInfo(ExecutorId("x"), command=FULL.command), "command": NO_COMMAND},
        {"container": ContainerInfo(capabilities=())},
        {"container": ContainerInfo((Rlimit("CORE", 0, 0), Rlimit("NOFILE")), ("CHOWN",))},
        {"container": ContainerInfo(terminal=(0, 0))},
        {"container": ContainerInfo(image=ImageInfo("a", devices=("/dev/x",), parameters=LABELS))},
        {"check": Check(Probe(ProbeKind.TCP, port=80), delay_ms=0)},
    ],
)
def test_the_task_of_a_framework_arrives_unchanged(fields: dict[str, object]) -> None:
    order = replace(FRAMEWORK_ORDER, task=replace(FRAMEWORK_ORDER.task, **fields))
    assert over_the_link([order]) == [order]


def test_a_refused_task_still_belongs_to_its_group() -> None:
    order = replace(FRAMEWORK_ORDER, task=replace(FRAMEWORK_ORDER.task, command=NO_COMMAND))
    [refused] = over_the_link([order])
    assert refused.decode_error
    assert (refused.task.executor, refused.group_size) == (GROUP, 2)


def test_an_updated_framework_reaches_the_agent() -> None:
    order = FrameworkChanged(FrameworkId("f"), FRAMEWORK)
    [message] = messages_from_orders([order], epoch=1)
    assert order_from_proto(message) == order


def test_instances_share_a_template_without_their_secrets() -> None:
    job = a_job(command=["echo", "{}"], items=["a", "b"], output="{}.out")
    with_secret = replace(order_for(job, 1), secrets=(TaskSecret("PW", "PW", "", b"value"),))
    orders = [with_secret, order_for(job, 0)]
    [message] = messages_from_orders(orders, epoch=1)
    assert len({launch.template for launch in message.launches.tasks}) == 1
    assert over_the_link(orders) == orders


def test_orders_of_jobs_and_frameworks_keep_their_sequence() -> None:
    orders = [ORDER, ORDER, *run_order().tasks, ORDER]
    assert over_the_link(orders) == orders
    assert len(list(messages_from_orders(orders, epoch=1))) == 1


@pytest.mark.parametrize(
    ("damage", "error"),
    [
        (lambda run, _: run.MergeFromString(UNKNOWN_FIELD), "update this agent"),
        (lambda run, _: run.options.MergeFromString(UNKNOWN_FIELD), "update this agent"),
        (lambda run, _: run.options.SetInParent(), "kill_signal: must be one of"),
        (lambda run, _: run.ClearField("command"), "command: has no value"),
        (lambda run, _: run.environment.append("=a"), "has no name"),
        (lambda _, task: task.MergeFromString(UNKNOWN_FIELD), "update this agent"),
        (lambda _, task: task.ClearField("resources"), "resources: must not be empty"),
        (lambda _, task: task.resources.scalars.add(name="a;", milli=1), "cannot be recorded"),
        (lambda _, task: task.resources.scalars.add(name="a", milli=2**63), "must be at most"),
        (lambda _, task: task.limits.add(name="cpus", milli=1), "the limit of cpus"),
        (lambda _, task: task.command.uris.add(value="a"), "uris: "),
        (lambda _, task: task.container.image.SetInParent(), "image: "),
        (lambda _, task: task.container.port_mappings.add(), "publish: "),
        (lambda _, task: task.container.capabilities.names.append("FLY"), "capabilities: "),
        (lambda _, task: task.health_check.SetInParent(), "health.command: is required"),
        (lambda _, task: task.check.SetInParent(), "command: is required"),
        (lambda _, task: setattr(task.executor, "executor_id", ".."), "executor id: "),
        (lambda _, task: setattr(task.executor, "executor_id", "x"), "command of the executor"),
    ],
)
def test_a_bad_order_fails_only_its_task(
    damage: Callable[[Launch, Task], None], error: str
) -> None:
    [message] = messages_from_orders([ORDER, ORDER], epoch=1)
    launch = message.launches.tasks[0]
    template = LaunchTemplate.FromString(launch.template)
    damage(launch, template.task)
    launch.template = template.SerializeToString()
    refused, intact = orders_in(message.SerializeToString())
    assert error in refused.decode_error
    assert (refused.key, refused.fence) == (ORDER.key, ORDER.fence)
    assert intact == ORDER


@pytest.mark.parametrize("announced", [2, 3])
def test_the_master_sends_what_the_agent_understands(announced: int) -> None:
    master = Master()
    hello = AgentMessage()
    hello.CopyFrom(HELLO)
    hello.hello.link_version = announced
    [message] = asyncio.run(master.talk(hello, then=lambda: master.links.put(LinkId(1), ORDER)))
    assert message.WhichOneof("what") == "launches"


def test_variables_are_no_options() -> None:
    of_job = order_for(a_job())
    command = replace(of_job.task.command, environment=(("TRIMAST_OUTPUT", "out"),))
    of_job = replace(of_job, task=replace(of_job.task, command=command))
    of_framework = replace(of_job, framework_id=FrameworkId("f"))
    for order in over_the_link([of_job, of_framework]):
        assert order.options == DEFAULT_OPTIONS
