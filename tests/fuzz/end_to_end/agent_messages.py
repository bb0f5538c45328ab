"""Messages of an agent that the fuzzer simulates."""

from collections.abc import Callable
from random import Random
from typing import Final

from msgspec.structs import replace

from tests.fuzz.end_to_end.requests import KnownIds
from tests.harness.agent.full_messages import FULL_HELLO, FULL_REPORT
from trimast.agent.server.link_codec import message_to_protos
from trimast.model.agent_link import StatusReports
from trimast.model.task_lifecycle import TaskState
from trimast.protos.trimast.v1 import agent_link_pb2 as pb


def hello(random: Random) -> pb.AgentMessage:
    """From a new agent. Its disk is nearly full, so that it gets no tasks, which would not run."""
    info = replace(FULL_HELLO.info, hostname=f"host-{random.randrange(10**9)}")
    new_agent = replace(
        FULL_HELLO, agent_id=None, info=info, epoch_seen=0, stall="", broken_gpus=()
    )
    [message] = message_to_protos(new_agent)
    return message


def message_after_hello(random: Random, known: KnownIds) -> pb.AgentMessage:
    return random.choice(_MESSAGES)(known)


def _reports(known: KnownIds) -> pb.AgentMessage:
    report = replace(
        FULL_REPORT,
        framework_id=known.framework_id,
        task_id=known.task_id,
        agent_id=known.agent_id,
        state=TaskState.RUNNING,
    )
    [message] = message_to_protos(StatusReports(FULL_HELLO.link_id, (report,)))
    return message


def _inventory(known: KnownIds) -> pb.AgentMessage:
    held = pb.HeldTask(framework_id=known.framework_id, task_id=known.task_id, fence=5)
    return pb.AgentMessage(inventory=pb.Inventory(tasks=[held]))


def _from_executor(known: KnownIds) -> pb.AgentMessage:
    said = pb.ExecutorMessage(framework_id=known.framework_id, executor_id="e", data=b"data")
    return pb.AgentMessage(from_executor=said)


def _executor_ended(known: KnownIds) -> pb.AgentMessage:
    ended = pb.ExecutorExited(framework_id=known.framework_id, executor_id="e", status=256)
    return pb.AgentMessage(executor_ended=ended)


def _volumes_destroyed(_known: KnownIds) -> pb.AgentMessage:
    volume = pb.HeldVolume(role="r", persistence_id="p", fence=5)
    return pb.AgentMessage(volumes_destroyed=pb.VolumesDestroyed(volumes=[volume]))


def _broken_gpus(_known: KnownIds) -> pb.AgentMessage:
    return pb.AgentMessage(broken_gpus=pb.BrokenGpus(gpus=[pb.BrokenGpu(gpu="0", why="why")]))


def _pong(_known: KnownIds) -> pb.AgentMessage:
    return pb.AgentMessage(pong=pb.Pong())


_MESSAGES: Final[tuple[Callable[[KnownIds], pb.AgentMessage], ...]] = (
    _reports,
    _inventory,
    _from_executor,
    _executor_ended,
    _volumes_destroyed,
    _broken_gpus,
    _pong,
)
