"""All masters read from the log what the leader has accepted, also with unusual values."""

from collections.abc import Callable, Iterator, Sequence
from random import Random

import pytest
from google.protobuf.message import DecodeError, Message

from tests.fuzz.end_to_end.message_mutations import change_message, message_to_bytes
from tests.fuzz.end_to_end.requests import Change
from tests.harness.agent.full_messages import FULL_HELLO, FULL_REPORT
from tests.harness.agent.job_tasks import over_the_link
from tests.harness.leader.led_cluster import AGENT, FRAMEWORK, FRAMEWORK_INFO
from tests.harness.mesos.full_task import FULL
from trimast.agent.server.link_codec import message_to_protos
from trimast.master.leader.events import FrameworkSubscribed, OffersAccepted
from trimast.master.leader.presence import StreamId
from trimast.master.mesos.scheduler_codec import event_from_call
from trimast.master.registry.cluster.agents import AdmitAgent
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.frameworks.registration import AdmitFramework
from trimast.master.registry.frameworks.tasks import LaunchTask, UpdateTaskStatus
from trimast.master.server.agent_service import event_from_message
from trimast.master.server.registry_codec import command_from_bytes, command_to_bytes
from trimast.mesos.codecs.frameworks import framework_info_to_proto
from trimast.mesos.codecs.tasks import task_info_to_proto
from trimast.model.agent_link import Hello, LinkId, RunTask, StatusReports
from trimast.model.task import TaskInfo
from trimast.net.grpc.messages import BadMessage, check_text
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.protos.trimast.v1 import agent_link_pb2

CHANGES = 300


def a_launch(random: Random) -> tuple[scheduler_pb2.Call, Change]:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
    call.accept.offer_ids.add(value="o")
    launch = call.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH).launch
    launch.task_infos.append(task_info_to_proto(FULL))
    return call, change_message(random, launch.task_infos[0])


def a_subscription(random: Random) -> tuple[scheduler_pb2.Call, Change]:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.SUBSCRIBE)
    call.subscribe.framework_info.CopyFrom(framework_info_to_proto(FRAMEWORK_INFO))
    return call, change_message(random, call.subscribe.framework_info)


def a_hello(random: Random) -> tuple[agent_link_pb2.AgentMessage, Change]:
    [message] = message_to_protos(FULL_HELLO)
    return message, change_message(random, message.hello.description)


def a_status(random: Random) -> tuple[agent_link_pb2.AgentMessage, Change]:
    [message] = message_to_protos(StatusReports(LinkId(1), (FULL_REPORT,)))
    return message, change_message(random, message.updates.reports[0])


def accepted(message: Message) -> Iterator[Command]:
    """What a leader proposes for this message; nothing if it is refused."""
    try:
        received = type(message).FromString(message_to_bytes(message))
        if isinstance(received, scheduler_pb2.Call):
            check_text(received)
            event = event_from_call(StreamId(1), received)
        else:
            assert isinstance(received, agent_link_pb2.AgentMessage)
            event = event_from_message(LinkId(1), received)
    except BadMessage, DecodeError:
        return
    match event:
        case OffersAccepted():
            tasks = [step for step in event.launches if isinstance(step, TaskInfo)]
            yield from (LaunchTask(FRAMEWORK, task) for task in tasks)
        case FrameworkSubscribed():
            yield AdmitFramework(FRAMEWORK, event.info)
        case Hello():
            yield AdmitAgent(AGENT, event.info)
        case StatusReports():
            yield from map(UpdateTaskStatus, event.reports)
        case _:
            pass


@pytest.mark.parametrize("sent", [a_launch, a_subscription, a_hello, a_status])
def test_what_is_accepted_is_the_same_in_the_log(
    sent: Callable[[Random], tuple[Message, Change]],
) -> None:
    random, found = Random(0), list[Sequence[Command]]()
    for _ in range(CHANGES):
        message, change = sent(random)
        found.append(list(accepted(message)))
        for command in found[-1]:
            read = command_from_bytes(command_to_bytes(Entry(1, 7, command))).command
            assert read == command, str(change)
    assert CHANGES > sum(map(bool, found)) > CHANGES // 10, "some are accepted, and some refused"


def test_an_accepted_task_reaches_its_agent_or_is_refused_there() -> None:
    random = Random(1)
    for _ in range(CHANGES):
        message, change = a_launch(random)
        for command in accepted(message):
            assert isinstance(command, LaunchTask)
            orders = [RunTask(FRAMEWORK, command.task, 7, "ann")]
            [received] = over_the_link(orders)
            assert received.decode_error or [received] == orders, str(change)
