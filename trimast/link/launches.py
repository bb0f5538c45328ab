"""Converts the order to run a task to its message, and back."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from google.protobuf.message import Message
from msgspec.structs import replace

from trimast.link.values import CACHE_SIZE, CACHED_BYTES_MAX, LABELS, RESOURCES, Pairs, cached
from trimast.model.agent_link import RunTask, TaskSecret
from trimast.model.checks import HealthCheck
from trimast.model.command import CommandInfo
from trimast.model.container import CAPABILITIES, ContainerInfo, ImageInfo
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import JOBS
from trimast.model.jobs.checkpoints import CheckpointPlan
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions
from trimast.model.jobs.ranges import Follower
from trimast.model.jobs.results import ResultPlan
from trimast.model.resources import Resources
from trimast.model.task import Limits, TaskInfo
from trimast.net.grpc.message_map import Converter, MessageMap
from trimast.net.grpc.messages import BadMessage
from trimast.protos.trimast.v1 import agent_link_pb2
from trimast.protos.trimast.v1 import task_pb2 as pb


def _write_environment(environment: Pairs) -> Iterable[str]:
    return map("=".join, environment)


def _read_environment(variables: Iterable[str]) -> Pairs:
    environment = []
    for variable in variables:
        name, _, value = variable.partition("=")
        if not name:
            raise BadMessage("env: a variable has no name")
        environment.append((name, value))
    return tuple(environment)


@lru_cache(CACHE_SIZE)
def _write_limits(limits: Limits) -> list[pb.Task.Limit]:
    return [pb.Task.Limit(name=name, milli=milli) for name, milli in limits]


def _read_limits(messages: Iterable[pb.Task.Limit]) -> Limits:
    limits = []
    for limit in messages:
        milli = limit.milli if limit.HasField("milli") else None
        limits.append((limit.name, milli))
    return tuple(limits)


def _write_terminal(size: tuple[int, int]) -> pb.Container.Terminal:
    rows, columns = size
    return pb.Container.Terminal(rows=rows, columns=columns)


def _read_terminal(message: pb.Container.Terminal) -> tuple[int, int]:
    return message.rows, message.columns


def _write_capabilities(names: tuple[str, ...]) -> pb.Container.Capabilities:
    return pb.Container.Capabilities(names=names)


def _read_capabilities(message: pb.Container.Capabilities) -> tuple[str, ...]:
    if unknown := set(message.names).difference(CAPABILITIES):
        raise BadMessage(f"capabilities: {min(unknown)!r} is unknown; update this agent")
    return tuple(message.names)


_COMMAND: Final = MessageMap(
    CommandInfo, pb.Command, {"environment": Converter(_write_environment, _read_environment)}
)
_IMAGE: Final = MessageMap(ImageInfo, pb.Container.Image, {Pairs: LABELS})
_CONTAINER: Final = MessageMap(
    ContainerInfo,
    pb.Container,
    {
        ImageInfo: cached(_IMAGE, pb.Container.Image),
        tuple[int, int]: Converter(_write_terminal, _read_terminal),
        tuple[str, ...]: Converter(_write_capabilities, _read_capabilities),
    },
)
_HEALTH_CHECK: Final = MessageMap(HealthCheck, pb.HealthCheck, {CommandInfo: _COMMAND})
_TASK: Final = MessageMap(
    TaskInfo,
    pb.Task,
    {
        CommandInfo: _COMMAND,
        ContainerInfo: _CONTAINER,
        HealthCheck: cached(_HEALTH_CHECK, pb.HealthCheck),
        Resources: RESOURCES,
        Pairs: LABELS,
        Limits: Converter(_write_limits, _read_limits),
    },
)
_OPTIONS: Final = MessageMap(ProcessOptions, pb.ProcessOptions)
FRAMEWORK: Final = MessageMap(
    FrameworkInfo, pb.Framework, {Pairs: LABELS, frozenset[str]: Converter(sorted, frozenset)}
)
_TEMPLATE: Final = MessageMap(
    RunTask,
    agent_link_pb2.LaunchTemplate,
    {TaskInfo: _TASK, FrameworkInfo: FRAMEWORK},
    exclude=(
        *("decode_error", "fence", "predecessor", "options"),
        *("results", "secrets", "checkpoint", "followers"),
    ),
)
_RESULTS: Final = MessageMap(ResultPlan, agent_link_pb2.ResultPlan)
_CHECKPOINT: Final = MessageMap(CheckpointPlan, agent_link_pb2.CheckpointPlan)
_SECRET: Final = MessageMap(TaskSecret, agent_link_pb2.TaskSecret)
_FOLLOWER: Final = MessageMap(
    Follower,
    agent_link_pb2.Follower,
    {"environment": Converter(_write_environment, _read_environment)},
)


def put_launch(message: agent_link_pb2.Launch, order: RunTask) -> None:
    """Write an order into an empty message. Raises ValueError for a value that does not fit."""
    task = order.task
    command = task.command
    # Tasks of frameworks may carry megabytes of data, which a cache should not keep.
    write_template = _write_job_template if order.framework_id == JOBS else _write_template
    message.template = write_template(_template_of(order))
    message.task_id = task.task_id
    message.name = task.name
    message.agent_id = task.agent_id
    message.fence = order.fence
    message.command = command.value
    message.arguments.extend(command.arguments)
    message.environment.extend(_write_environment(command.environment))
    if order.predecessor is not None:
        message.predecessor = order.predecessor
    if order.options != DEFAULT_OPTIONS:
        _OPTIONS.fill(message.options, order.options)
    if order.results is not None:
        message.results.CopyFrom(_RESULTS.write(order.results))
    if order.checkpoint is not None:
        _CHECKPOINT.fill(message.checkpoint, order.checkpoint)
    for secret in order.secrets:
        _SECRET.fill(message.secrets.add(), secret)
    for follower in order.followers:
        _FOLLOWER.fill(message.followers.add(), follower)


def launch_from_proto(message: agent_link_pb2.Launch) -> RunTask:
    """Convert an order, without checking that it can run.

    Raises:
        BadMessage: It has a field that this release does not know, or an invalid value.
        DecodeError, KeyError: Its template is malformed.
    """
    refuse_unknown_fields(message)
    data = message.template
    read_template = _read_small_template if len(data) <= CACHED_BYTES_MAX else _read_template
    template = read_template(data)
    command = replace(
        template.task.command,
        value=message.command,
        arguments=tuple(message.arguments[:]),
        environment=_read_environment(message.environment[:]),
    )
    task = replace(
        template.task,
        task_id=message.task_id,
        name=message.name,
        agent_id=message.agent_id,
        command=command,
    )
    order = replace(
        template, task=task, fence=message.fence, predecessor=message.predecessor or None
    )
    if message.HasField("options"):
        order = replace(order, options=_OPTIONS.read(message.options))
    if message.HasField("results"):
        order = replace(order, results=_RESULTS.read(message.results))
    if message.HasField("checkpoint"):
        order = replace(order, checkpoint=_CHECKPOINT.read(message.checkpoint))
    if message.secrets:
        order = replace(order, secrets=tuple(map(_SECRET.read, message.secrets)))
    if message.followers:
        order = replace(order, followers=tuple(map(_FOLLOWER.read, message.followers)))
    return order


def refuse_unknown_fields(message: Message) -> None:
    """Raise BadMessage, so that no task runs without a setting that it has asked for."""
    received_bytes = message.ByteSize()
    message.DiscardUnknownFields()
    if message.ByteSize() != received_bytes:
        raise BadMessage(
            "Task uses a field or a value that only later versions know: update this agent"
        )


def _template_of(order: RunTask) -> RunTask:
    """Return an order without the fields of `Launch`. It has no secrets, and so may be cached."""
    command = replace(order.task.command, value="", arguments=(), environment=())
    task = replace(order.task, task_id="", name="", agent_id="", command=command)
    return replace(
        order,
        task=task,
        fence=0,
        predecessor=None,
        options=DEFAULT_OPTIONS,
        results=None,
        secrets=(),
        checkpoint=None,
        followers=(),
    )


def _write_template(template: RunTask) -> bytes:
    return _TEMPLATE.write(template).SerializeToString()


def _read_template(data: bytes) -> RunTask:
    message = agent_link_pb2.LaunchTemplate.FromString(data)
    refuse_unknown_fields(message)
    return _TEMPLATE.read(message, fence=0)


_write_job_template: Final = lru_cache(CACHE_SIZE)(_write_template)
_read_small_template: Final = lru_cache(CACHE_SIZE)(_read_template)
