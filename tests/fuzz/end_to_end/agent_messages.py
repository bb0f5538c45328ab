"""Messages of an agent that the fuzzer simulates."""

from random import Random
from typing import Final

from tests.fuzz.end_to_end.requests import KnownIds
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.trimast.v1 import agent_link_pb2 as pb


def hello(random: Random) -> pb.AgentMessage:
    """From a new agent. Its disk is nearly full, so that it gets no tasks, which would not run."""
    message = pb.AgentMessage()
    said = message.hello
    said.version, said.boot_id, said.is_short_of_space = "0.1.0", "boot", True
    said.info.hostname, said.info.port = f"host-{random.randrange(10**9)}", 5051
    for name, amount in (("cpus", 1), ("mem", 64)):
        said.info.resources.add(name=name, type=mesos_pb2.Value.SCALAR).scalar.value = amount
    ports = said.info.resources.add(name="ports", type=mesos_pb2.Value.RANGES)
    ports.ranges.range.add(begin=1_000, end=1_010)
    said.info.attributes.add(name="rack", type=mesos_pb2.Value.TEXT).text.value = "r1"
    return message


def message_after_hello(random: Random, known: KnownIds) -> pb.AgentMessage:
    return random.choice(_MESSAGES)(known)


def _reports(known: KnownIds) -> pb.AgentMessage:
    message = pb.AgentMessage()
    report = message.reports.reports.add(framework_id=known.framework_id, sequence=1, fence=5)
    status = report.status
    status.task_id.value, status.agent_id.value = known.task_id, known.agent_id
    status.state, status.uuid, status.timestamp = mesos_pb2.TASK_RUNNING, b"x" * 16, 1.0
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


_MESSAGES: Final = (
    _reports,
    _inventory,
    _from_executor,
    _executor_ended,
    _volumes_destroyed,
    _broken_gpus,
    _pong,
)
