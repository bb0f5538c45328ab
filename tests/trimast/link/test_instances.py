"""Orders for the tasks of jobs, between masters and agents of this release and of 1.0.0."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import a_job, order_for, orders_in, over_the_link
from tests.harness.agent.one_agent import run_order
from tests.harness.master.agent_service import HELLO, Master
from tests.harness.recorded_bytes import assert_as_recorded
from trimast.link.compat.option_variables import downgrade_order
from trimast.master.server.agent_service import CannotSend, messages_from_orders
from trimast.model.agent_link import LinkId, RunTask, TaskSecret
from trimast.model.ids import FrameworkId, JobName, TaskId
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, RESERVED_VARIABLES, ProcessOptions
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.protos.trimast.v1.agent_link_pb2 import AgentMessage, RunInstance

RECORDED: Final = Path(__file__).parent / "recorded"
RELEASED: Final = json.loads((RECORDED / "orders-1.0.0.json").read_text(encoding="ascii"))
"""Jobs by name, each with the order that the code of release 1.0.0 has encoded for it."""
ORDER: Final = order_for(a_job())
UNKNOWN_FIELD: Final = bytes([0xFA, 0x7D, 1, 65])


def released_order(name: str) -> RunTask:
    return order_for(a_job(**RELEASED[name]["job"]))


def encode(order: RunTask, link_version: int) -> bytes:
    [message] = messages_from_orders([order], epoch=1, link_version=link_version)
    return message.SerializeToString()


def test_orders_are_written_as_recorded() -> None:
    written = [(name, encode(released_order(name), 2)) for name in RELEASED]
    assert_as_recorded(RECORDED / "instances", written)


def test_what_the_leader_adds_reaches_the_agent() -> None:
    order = replace(
        order_for(a_job(health={"command": "true"})),
        role="web",
        owner="ann",
        predecessor=TaskId("j.1.0"),
        results=ResultPlan(("*.csv",), "file:///srv", "j/0/0", True, False),
        inputs=(JobInput(JobName("first"), "file:///srv", "first", (0, 2)),),
        secrets=(TaskSecret("PASSWORD", "PW", "pw", b"value"),),
    )
    assert over_the_link([order]) == [order]


def test_orders_of_jobs_and_frameworks_keep_their_sequence() -> None:
    orders = [ORDER, ORDER, *run_order().tasks, ORDER]
    assert over_the_link(orders) == orders
    assert len(list(messages_from_orders(orders, epoch=1))) == 3


@pytest.mark.parametrize(
    ("damage", "error"),
    [
        (lambda run: run.MergeFromString(UNKNOWN_FIELD), "update this agent"),
        (lambda run: run.options.MergeFromString(UNKNOWN_FIELD), "update this agent"),
        (lambda run: run.options.ClearField("kill_signal"), "kill_signal: must be one of"),
        (lambda run: run.task.ClearField("command"), "command: has no value"),
        (lambda run: run.task.ClearField("resources"), "resources: must not be empty"),
        (lambda run: run.task.resources.scalars.add(name="a;", milli=1), "cannot be recorded"),
        (lambda run: run.task.resources.scalars.add(name="a", milli=2**63), "must be at most"),
        (lambda run: run.task.limits.add(name="cpus", milli=1), "the limit of cpus"),
        (lambda run: run.task.command.environment.append("=a"), "has no name"),
        (lambda run: run.task.command.uris.add(value="a"), "uris: "),
        (lambda run: run.task.container.image.SetInParent(), "image: "),
        (lambda run: run.task.container.port_mappings.add(), "publish: "),
        (lambda run: run.task.health_check.SetInParent(), "health.command: is required"),
    ],
)
def test_a_bad_order_fails_only_its_task(damage: Callable[[RunInstance], None], error: str) -> None:
    [message] = messages_from_orders([ORDER, ORDER], epoch=1)
    damage(message.run_instances.instances[0])
    refused, intact = orders_in(message.SerializeToString())
    assert error in refused.decode_error
    assert (refused.key, refused.fence) == (ORDER.key, ORDER.fence)
    assert intact == ORDER


@pytest.mark.parametrize(
    ("announced", "kind"), [(0, "run"), (2, "run_instances"), (3, "run_instances")]
)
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
