from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, FINISHED, INFO, KEY, LINK, MASTER, RUNNING
from tests.harness.recorded_bytes import assert_as_recorded
from trimast.agent.core.events import KillTasks, Order, RunTasks, UnreadableOrder
from trimast.agent.server.link_codec import message_to_protos, order_from_proto
from trimast.link.launches import put_launch
from trimast.link.reports import report_from_proto
from trimast.model.access import AccessRules, Grant, KnownIdentity, Level
from trimast.model.agent import HeldTask, HeldVolume, VolumeRecord
from trimast.model.agent_link import (
    AgentMessage,
    AgentRejected,
    DiskSpace,
    ExecutorExited,
    Hello,
    Inventory,
    KeepVolumes,
    KillTask,
    MessageFromExecutor,
    Ping,
    Pong,
    ReportsTaken,
    RunTask,
    StatusReports,
    VolumesDestroyed,
    Welcome,
)
from trimast.model.command import CommandInfo
from trimast.model.identity import IdentityKind
from trimast.model.ids import ExecutorId, ExecutorKey, FrameworkId, TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo, ExecutorKind, TaskInfo
from trimast.net.grpc.messages import BadMessage
from trimast.net.grpc.server import MESSAGE_BYTES_MAX
from trimast.protos.trimast.v1 import access_pb2, agent_link_pb2


def message(epoch: int = 3, **what: Any) -> agent_link_pb2.MasterMessage:
    return agent_link_pb2.MasterMessage(epoch=epoch, **what)


def run_task(task_id: str, command: str, fence: int, framework_id: str = "f") -> RunTask:
    resources = Resources.of({"cpus": 100})
    task = TaskInfo(TaskId(task_id), task_id, AGENT, resources, CommandInfo(command))
    return RunTask(FrameworkId(framework_id), task, fence, "ann")


def decode(*orders: RunTask) -> Order:
    launches = agent_link_pb2.Launches()
    for order in orders:
        put_launch(launches.tasks.add(), order)
    return order_from_proto(message(launches=launches))


def decode_task(order: RunTask) -> RunTask:
    decoded = decode(order)
    assert isinstance(decoded, RunTasks)
    return decoded.tasks[0]


def kill(framework_id: str = "f", task_id: str = "t", **more: Any) -> agent_link_pb2.KillTasks:
    task = agent_link_pb2.KillTask(framework_id=framework_id, task_id=task_id, **more)
    return agent_link_pb2.KillTasks(tasks=[task])


def welcome(agent_id: str = AGENT, link_timeout_ms: int = 5_000) -> agent_link_pb2.Welcome:
    return agent_link_pb2.Welcome(
        agent_id=agent_id, master_id=MASTER, link_timeout_ms=link_timeout_ms, send_inventory=True
    )


def test_every_order_is_converted() -> None:
    assert order_from_proto(message(welcome=welcome())) == Welcome(AGENT, MASTER, 5_000, True)
    assert order_from_proto(message(kill=kill())) == KillTasks((KillTask(*KEY, None),))
    assert order_from_proto(message(kill=kill(grace_ms=0))) == KillTasks((KillTask(*KEY, 0),))
    taken = agent_link_pb2.ReportsTaken(uuids=[b"a", b"b"])
    assert order_from_proto(message(taken=taken)) == ReportsTaken((b"a", b"b"))
    assert order_from_proto(message(ping=agent_link_pb2.Ping())) == Ping()
    away = agent_link_pb2.AgentRejected(reason="r", is_permanent=True)
    assert order_from_proto(message(rejected=away)) == AgentRejected("r", True)


def test_a_message_without_an_epoch_is_of_no_master() -> None:
    with pytest.raises(BadMessage, match="must contain its epoch"):
        order_from_proto(message(epoch=0, ping=agent_link_pb2.Ping()))


@pytest.mark.parametrize(
    ("bad", "fault"),
    [
        (message(), "None: the order is empty, or requires a newer version of the agent"),
        (message(welcome=welcome(agent_id="")), "welcome: agent id: an id must not be empty"),
        (message(welcome=welcome(agent_id="..")), "welcome: agent id: '..' cannot be an id"),
    ],
)
def test_an_unreadable_order_is_one_too(bad: agent_link_pb2.MasterMessage, fault: str) -> None:
    assert order_from_proto(bad) == UnreadableOrder((fault,))


def test_an_order_of_a_later_version_is_unreadable() -> None:
    later = message().SerializeToString() + bytes([0x9A, 6, 0])  # Field 99: "".
    order = order_from_proto(agent_link_pb2.MasterMessage.FromString(later))
    assert isinstance(order, UnreadableOrder)


def test_a_master_cannot_make_the_agent_close_its_link_after_a_short_idle_time() -> None:
    order = order_from_proto(message(welcome=welcome(link_timeout_ms=0)))
    assert order == Welcome(AGENT, MASTER, 100, True)


def test_an_invalid_id_is_that_of_an_unknown_task() -> None:
    unknown = TaskKey(FrameworkId("a/b"), TaskId(""))
    order = order_from_proto(message(kill=kill("a/b", "")))
    assert order == KillTasks((KillTask(*unknown, None),))


def test_readable_parts_of_an_order_are_kept() -> None:
    order = decode(run_task("t", "true", 7, framework_id=""), run_task("t", "true", 7))
    assert isinstance(order, UnreadableOrder)
    assert order.errors == ("framework id: an id must not be empty",)
    assert isinstance(order.rest, RunTasks)
    assert [run.key for run in order.rest.tasks] == [KEY]

    good, bad = (
        agent_link_pb2.KeptVolume(
            volume=agent_link_pb2.HeldVolume(role="web", persistence_id=name, fence=1)
        )
        for name in ("v", "../v")
    )
    kept = agent_link_pb2.KeepVolumes(volumes=[bad, good])
    order = order_from_proto(message(keep_volumes=kept))
    assert isinstance(order, UnreadableOrder)
    assert order.rest == KeepVolumes((VolumeRecord(HeldVolume("web", "v", 1)),))


def test_a_client_with_an_unknown_level_gets_no_access() -> None:
    rules = agent_link_pb2.AccessRules(version=3)
    for client, level in (("ann", "viewer"), ("bob", "wizard")):
        rules.grants.add(client=client, grant=access_pb2.Grant(level=level))
    for kind in ("user", "robot"):
        rules.identities.add(kind=kind, name="x", keys=[b"k"])
    order = order_from_proto(message(access=rules))
    assert isinstance(order, UnreadableOrder)
    assert len(order.errors) == 2
    known = KnownIdentity(IdentityKind.USER, "x", (b"k",))
    grants = (("ann", Grant(Level.VIEWER)),)
    assert order.rest == AccessRules(3, b"", (known,), grants)


def sole_message(said: AgentMessage) -> agent_link_pb2.AgentMessage:
    [message] = message_to_protos(said)
    return message


def test_a_hello_has_the_id_and_the_machine() -> None:
    hello = sole_message(Hello(LINK, AGENT, INFO, b"digest", 3)).hello
    assert (hello.agent_id, hello.epoch_seen, hello.inventory_digest) == (AGENT, 3, b"digest")
    assert (hello.description.boot_id, hello.description.version) == ("boot-1", "1")
    assert (hello.description.hostname, hello.description.http_port) == ("host", 5051)
    assert sole_message(Hello(LINK, None, INFO, b"", 0)).hello.agent_id == ""


def test_a_shortage_of_disk_space_is_sent_in_the_hello_and_on_change() -> None:
    short = Hello(LINK, AGENT, INFO, b"digest", 3, is_short_of_space=True)
    assert sole_message(short).hello.is_short_of_space
    assert sole_message(DiskSpace(LINK, is_short=True)).disk_space.is_short


def test_reports_are_converted_completely_and_in_order() -> None:
    sent = sole_message(StatusReports(LINK, (RUNNING, FINISHED))).updates.reports
    assert [report_from_proto(report) for report in sent] == [RUNNING, FINISHED]


def test_reports_with_much_data_are_split_into_messages_that_grpc_accepts() -> None:
    large = replace(RUNNING, data=bytes(64 * 1024))
    sent = list(message_to_protos(StatusReports(LINK, (large,) * 500)))
    assert max(message.ByteSize() for message in sent) < MESSAGE_BYTES_MAX // 4
    assert sum(len(message.updates.reports) for message in sent) == 500


def test_an_inventory_and_a_pong_are_converted() -> None:
    [held] = sole_message(Inventory(LINK, (HeldTask(*KEY, 7),))).inventory.tasks
    assert (held.framework_id, held.task_id, held.fence) == ("f", "t", 7)
    assert sole_message(Pong(LINK)).WhichOneof("what") == "pong"


def test_messages_have_the_bytes_that_are_recorded() -> None:
    executor = ExecutorKey(FrameworkId("f"), ExecutorId("x"))
    messages: list[AgentMessage] = [
        Hello(LINK, AGENT, INFO, b"digest", 3, is_short_of_space=True),
        Hello(LINK, None, INFO, b"", 0),
        DiskSpace(LINK, is_short=True),
        Inventory(LINK, (HeldTask(*KEY, 7),)),
        StatusReports(LINK, (RUNNING, FINISHED)),
        Pong(LINK),
        MessageFromExecutor(LINK, *executor, b"data"),
        ExecutorExited(LINK, *executor, 256),
        VolumesDestroyed(LINK, (HeldVolume("web", "v", 1),)),
    ]
    sent = [(str(m.WhichOneof("what")), m.SerializeToString()) for m in map(sole_message, messages)]
    assert_as_recorded(Path(__file__).parent / "recorded" / "agent_messages", sent)


def test_a_readable_task_has_no_decode_error() -> None:
    order = run_task("t", "true", 7)
    assert decode_task(order) == order


def with_invalid_resource(order: RunTask) -> RunTask:
    resources = Resources.of({}, {}, {"zone": ["a;b"]})
    return replace(order, task=replace(order.task, resources=resources))


@pytest.mark.parametrize(
    ("order", "fault"),
    [
        (with_invalid_resource(run_task("t", "true", 7)), "Task's resources cannot be recorded: "),
        (run_task("t", "", 7), "command: has no value"),
        (run_task("t", "x" * 131_072, 7), "131072"),
    ],
)
def test_an_unreadable_task_has_its_key_and_a_decode_error(order: RunTask, fault: str) -> None:
    run = decode_task(order)
    assert (run.key, run.fence) == (KEY, 7)
    assert fault in run.decode_error


@pytest.mark.parametrize(("name", "is_kept"), [("group", True), ("../..", False)])
def test_an_unreadable_task_keeps_a_group_whose_name_is_no_path(name: str, is_kept: bool) -> None:
    """The name of a group becomes that of a directory, which is removed later."""
    group = ExecutorInfo(ExecutorId(name), ExecutorKind.DEFAULT)
    order = run_task("t", "", 7)
    run = decode_task(replace(order, task=replace(order.task, executor=group)))
    assert run.task.executor == (group if is_kept else None)


@pytest.mark.parametrize(
    ("order", "fault"),
    [
        (run_task("t", "true", 0), "must contain its fence"),
        (run_task("a/b", "true", 7), "task id: "),
        (run_task("t", "true", 7, framework_id=".."), "framework id: '..' cannot be an id"),
    ],
)
def test_without_a_key_and_a_fence_nothing_can_be_reported(order: RunTask, fault: str) -> None:
    decoded = decode(order)
    assert isinstance(decoded, UnreadableOrder)
    assert fault in decoded.errors[0]
