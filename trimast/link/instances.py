"""Converts the order to run an instance of a job to its message, and back."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final

from trimast.model.agent_link import RunTask
from trimast.model.container import ContainerInfo, ImageInfo
from trimast.model.jobs.process_options import ProcessOptions
from trimast.model.resources import RANGE_END_MAX, SCALAR_MILLI_MAX, Resources
from trimast.model.task import Limits, TaskInfo
from trimast.net.message_map import Converter, MessageMap
from trimast.net.messages import BadMessage
from trimast.protos.trimast.v1 import agent_link_pb2
from trimast.protos.trimast.v1 import instance_pb2 as pb

_CACHE_SIZE: Final = 64
"""The instances of a job mostly have equal resources, limits and options."""

_Pairs = tuple[tuple[str, str], ...]


def _write_environment(environment: _Pairs) -> list[str]:
    return [f"{name}={value}" for name, value in environment]


def _read_environment(variables: Iterable[str]) -> _Pairs:
    environment = []
    for variable in variables:
        name, _, value = variable.partition("=")
        if not name:
            raise BadMessage("env: a variable has no name")
        environment.append((name, value))
    return tuple(environment)


def _write_labels(labels: _Pairs) -> list[pb.InstanceTask.Label]:
    return [pb.InstanceTask.Label(name=name, value=value) for name, value in labels]


def _read_labels(messages: Iterable[pb.InstanceTask.Label]) -> _Pairs:
    return tuple((label.name, label.value) for label in messages)


@lru_cache(_CACHE_SIZE)
def _write_limits(limits: Limits) -> list[pb.InstanceTask.Limit]:
    return [pb.InstanceTask.Limit(name=name, milli=milli) for name, milli in limits]


def _read_limits(messages: Iterable[pb.InstanceTask.Limit]) -> Limits:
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


def _write_resources(resources: Resources) -> pb.Resources:
    message = pb.Resources()
    for name, milli in resources.scalars:
        message.scalars.add(name=name, milli=milli)
    for name, spans in resources.ranges:
        ranges = message.ranges.add(name=name)
        for first, last in spans:
            ranges.spans.add(first=first, last=last)
    for name, items in resources.sets:
        message.sets.add(name=name, items=items)
    return message


def _read_resources(message: pb.Resources) -> Resources:
    scalars = {scalar.name: scalar.milli for scalar in message.scalars}
    if any(milli > SCALAR_MILLI_MAX for milli in scalars.values()):
        raise BadMessage(f"resources: an amount must be at most {SCALAR_MILLI_MAX // 1000}")
    ranges = {}
    for resource in message.ranges:
        spans = [(span.first, span.last) for span in resource.spans]
        if not all(first <= last <= RANGE_END_MAX for first, last in spans):
            raise BadMessage("resources: a range must not end before it begins")
        ranges[resource.name] = spans
    sets = {resource.name: resource.items for resource in message.sets}
    return Resources.of(scalars, ranges, sets)


def _cached(converter: Converter | MessageMap[Any, Any], message_type: Any) -> Converter:
    """Return a converter that remembers recent values, and recent messages by their bytes."""

    @lru_cache(_CACHE_SIZE)
    def parse(data: bytes) -> Any:
        return converter.read(message_type.FromString(data))

    return Converter(
        write=lru_cache(_CACHE_SIZE)(converter.write),
        read=lambda message: parse(message.SerializeToString()),
    )


# The excluded fields are those that only frameworks can set.
_IMAGE: Final = MessageMap(
    ImageInfo, pb.Container.Image, exclude=("is_docker", "always_pull", "devices", "parameters")
)
_CONTAINER: Final = MessageMap(
    ContainerInfo,
    pb.Container,
    {ImageInfo: _IMAGE, tuple[int, int]: Converter(_write_terminal, _read_terminal)},
    exclude=("rlimits", "capabilities", "own_pids", "own_ipc"),
)
_TASK: Final = MessageMap(
    TaskInfo,
    pb.InstanceTask,
    {
        ContainerInfo: _CONTAINER,
        Resources: _cached(Converter(_write_resources, _read_resources), pb.Resources),
        "environment": Converter(_write_environment, _read_environment),
        "labels": Converter(_write_labels, _read_labels),
        "limits": Converter(_write_limits, _read_limits),
    },
    exclude=("data", "executor", "check", "discovery"),
)
_OPTIONS: Final = MessageMap(ProcessOptions, pb.ProcessOptions)
RUN_INSTANCE: Final = MessageMap(
    RunTask,
    agent_link_pb2.RunInstance,
    {TaskInfo: _TASK, ProcessOptions: _cached(_OPTIONS, pb.ProcessOptions)},
    exclude=("ends_with_agent", "framework", "group_size", "decode_error"),
)
