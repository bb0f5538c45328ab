"""Orders to run tasks, between masters and agents of this release and of 1.0.0."""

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
from trimast.link.compat.option_variables import downgrade_order
from trimast.master.server.agent_service import CannotSend, messages_from_orders
from trimast.model.agent_link import FrameworkChanged, LinkId, RunTask, TaskSecret
from trimast.model.checks import Check, Probe, ProbeKind
from trimast.model.container import ContainerInfo, ImageInfo, Rlimit
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorId, FrameworkId, JobName, TaskId
from trimast.model.jobs.checkpoints import CheckpointPlan
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, RESERVED_VARIABLES, ProcessOptions
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind
from trimast.protos.trimast.v1.agent_link_pb2 import AgentMessage, Launch, LaunchTemplate
from trimast.protos.trimast.v1.task_pb2 import Task

RECORDED: Final = Path(__file__).parent / "recorded"
RELEASED: Final = json.loads((RECORDED / "orders-1.0.0.json").read_text(encoding="ascii"))
"""Jobs by name, each with the order that the code of release 1.0.0 has encoded for it."""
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


def released_order(name: str) -> RunTask:
    fields = dict(RELEASED[name]["job"])
    if "health" in fields:
        # Release 1.0 has stored its own default with the job.
        fields["health"] = {"grace": "10s", **fields["health"]}
    return order_for(a_job(**fields))


def encode(order: RunTask, link_version: int) -> bytes:
    [message] = messages_from_orders([order], epoch=1, link_version=link_version)
    return message.SerializeToString()


def test_orders_are_written_as_recorded() -> None:
    written = [(name, encode(released_order(name), 2)) for name in RELEASED]
    written.append(("framework", encode(FRAMEWORK_ORDER, 2)))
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


@pytest.mark.parametrize("link_version", [1, 2])
def test_a_refused_task_still_belongs_to_its_group(link_version: int) -> None:
    order = replace(FRAMEWORK_ORDER, task=replace(FRAMEWORK_ORDER.task, command=NO_COMMAND))
    [refused] = over_the_link([order], link_version)
    assert refused.decode_error
    assert (refused.task.executor, refused.group_size) == (GROUP, 2)


@pytest.mark.parametrize("link_version", [1, 2])
def test_an_updated_framework_reaches_the_agent(link_version: int) -> None:
    order = FrameworkChanged(FrameworkId("f"), FRAMEWORK)
    [message] = messages_from_orders([order], epoch=1, link_version=link_version)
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


@pytest.mark.parametrize(("announced", "kind"), [(0, "run"), (2, "launches"), (3, "launches")])
def test_the_master_sends_what_the_agent_understands(announced: int, kind: str) -> None:
    master = Master()
    hello = AgentMessage()
    hello.CopyFrom(HELLO)
    hello.hello.link_version = announced
    [message] = asyncio.run(master.talk(hello, then=lambda: master.links.put(LinkId(1), ORDER)))
    assert message.WhichOneof("what") == kind


@pytest.mark.parametrize("name", RELEASED)
def test_an_order_of_an_old_master_has_its_options(name: str) -> None:
    [order] = orders_in(bytes.fromhex(RELEASED[name]["order"]))
    assert not order.decode_error
    assert order.options == released_order(name).options


@pytest.mark.parametrize("name", RELEASED)
def test_an_old_agent_gets_what_an_old_master_would_send(name: str) -> None:
    [expected] = orders_in(bytes.fromhex(RELEASED[name]["order"]))
    [order] = over_the_link([released_order(name)], link_version=1)
    assert with_sorted_variables(order) == with_sorted_variables(expected)


def with_sorted_variables(order: RunTask) -> RunTask:
    command = order.task.command
    command = replace(command, environment=tuple(sorted(command.environment)))
    return replace(order, task=replace(order.task, command=command))


def test_every_variable_for_old_agents_is_reserved() -> None:
    added = set[str]()
    for order in map(released_order, RELEASED):
        variables = dict(downgrade_order(order).task.command.environment)
        added |= variables.keys() - dict(order.task.command.environment).keys()
    assert added == set(RESERVED_VARIABLES)


def test_no_option_is_sent_to_an_agent_that_would_ignore_it() -> None:
    with pytest.raises(CannotSend, match="upgrade the agent"):
        encode(replace(ORDER, options=ProcessOptions(kill_signal="SIGWINCH")), 1)


def test_variables_are_no_options() -> None:
    of_job = downgrade_order(order_for(a_job(output="out")))
    of_framework = replace(of_job, framework_id=FrameworkId("f"))
    for order in over_the_link([of_job, of_framework]):
        assert order.options == DEFAULT_OPTIONS
