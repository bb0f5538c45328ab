"""Converts labels and discovery information to and from their Mesos messages."""

from collections.abc import Iterable
from typing import Final

from trimast.model.task import DiscoveryInfo, NamedPort, Visibility
from trimast.net.grpc.messages import valid_text
from trimast.protos.mesos.v1 import mesos_pb2


def labels_from_proto(message: mesos_pb2.Labels) -> tuple[tuple[str, str], ...]:
    return tuple((valid_text(label.key), valid_text(label.value)) for label in message.labels)


def labels_to_proto(labels: Iterable[tuple[str, str]]) -> mesos_pb2.Labels:
    return mesos_pb2.Labels(labels=[mesos_pb2.Label(key=key, value=value) for key, value in labels])


_TO_PROTO: Final = {
    visibility: mesos_pb2.DiscoveryInfo.Visibility.Value(visibility.name)
    for visibility in Visibility
}
_FROM_PROTO: Final = {number: visibility for visibility, number in _TO_PROTO.items()}
_TEXTS: Final = ("name", "environment", "location", "version")


def discovery_from_proto(message: mesos_pb2.DiscoveryInfo) -> DiscoveryInfo:
    return DiscoveryInfo(
        _FROM_PROTO[message.visibility],
        **{name: valid_text(getattr(message, name)) for name in _TEXTS},
        ports=tuple(map(_port_from_proto, message.ports.ports)),
        labels=labels_from_proto(message.labels),
    )


def discovery_to_proto(info: DiscoveryInfo) -> mesos_pb2.DiscoveryInfo:
    message = mesos_pb2.DiscoveryInfo(visibility=_TO_PROTO[info.visibility])
    for name in _TEXTS:
        if text := getattr(info, name):
            setattr(message, name, text)
    message.ports.ports.extend(map(_port_to_proto, info.ports))
    if not info.ports:
        message.ClearField("ports")
    if info.labels:
        message.labels.CopyFrom(labels_to_proto(info.labels))
    return message


def _port_from_proto(message: mesos_pb2.Port) -> NamedPort:
    has_its_own = message.HasField("visibility")
    return NamedPort(
        message.number,
        valid_text(message.name),
        valid_text(message.protocol),
        _FROM_PROTO[message.visibility] if has_its_own else None,
        labels_from_proto(message.labels),
    )


def _port_to_proto(port: NamedPort) -> mesos_pb2.Port:
    message = mesos_pb2.Port(number=port.number)
    if port.name:
        message.name = port.name
    if port.protocol:
        message.protocol = port.protocol
    if port.visibility is not None:
        message.visibility = _TO_PROTO[port.visibility]
    if port.labels:
        message.labels.CopyFrom(labels_to_proto(port.labels))
    return message
