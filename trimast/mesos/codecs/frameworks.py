"""Converts frameworks to and from `mesos.v1.FrameworkInfo`."""

import math

from trimast.mesos.codecs.labels import labels_from_proto, labels_to_proto
from trimast.model.framework import DEFAULT_ROLE, FrameworkInfo, validate_role
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

_FAILOVER_TIMEOUT_S_MAX = 366 * 24 * 60 * 60
"""Longer timeouts are capped, since frameworks send the largest integer to mean "forever"."""
_DURATION_S_MAX = 2**63 / 1e9
"""Mesos rejects longer durations, whether positive or negative."""
_CAPABILITY = mesos_pb2.FrameworkInfo.Capability.Type


def framework_info_from_proto(message: mesos_pb2.FrameworkInfo) -> FrameworkInfo:
    """Convert a framework's description.

    Raises:
        BadMessage: The roles do not match the capabilities, or a value is out of range.
    """
    capabilities = frozenset(_CAPABILITY.Name(c.type) for c in message.capabilities)
    requested_s = message.failover_timeout
    if not math.isfinite(requested_s) or abs(requested_s) > _DURATION_S_MAX:
        raise BadMessage(f"The framework failover_timeout ({requested_s}) is invalid")
    timeout_s = min(max(requested_s, 0), _FAILOVER_TIMEOUT_S_MAX)
    return FrameworkInfo(
        name=message.name,
        user=message.user,
        failover_timeout_ms=round(timeout_s * 1000),
        checkpoint=message.checkpoint,
        roles=_roles(message, "MULTI_ROLE" in capabilities),
        capabilities=capabilities,
        principal=message.principal,
        hostname=message.hostname,
        webui_url=message.webui_url,
        labels=labels_from_proto(message.labels),
    )


def framework_info_to_proto(info: FrameworkInfo) -> mesos_pb2.FrameworkInfo:
    capabilities = info.capabilities
    if len(info.roles) > 1:  # Mesos would ignore the others.
        capabilities |= {"MULTI_ROLE"}
    message = mesos_pb2.FrameworkInfo(
        user=info.user,
        name=info.name,
        failover_timeout=info.failover_timeout_ms / 1000,
        checkpoint=info.checkpoint,
        capabilities=[
            mesos_pb2.FrameworkInfo.Capability(type=_CAPABILITY.Value(name))
            for name in sorted(capabilities)
        ],
        principal=info.principal,
        hostname=info.hostname,
        webui_url=info.webui_url,
        labels=labels_to_proto(info.labels),
    )
    if "MULTI_ROLE" in capabilities:
        message.roles.extend(info.roles)
    else:
        message.role = info.roles[0]
    return message


def _roles(message: mesos_pb2.FrameworkInfo, is_multi_role: bool) -> tuple[str, ...]:
    if not is_multi_role and message.roles:
        raise BadMessage("'FrameworkInfo.roles' must not be set without the MULTI_ROLE capability")
    if is_multi_role and message.HasField("role"):
        raise BadMessage("'FrameworkInfo.role' must not be set with the MULTI_ROLE capability")
    roles = tuple(message.roles) if is_multi_role else (message.role or DEFAULT_ROLE,)
    if len(set(roles)) != len(roles):
        raise BadMessage("'FrameworkInfo.roles' contains a role twice")
    for role in roles:
        error = validate_role(role)
        if error is not None:
            raise BadMessage(f"role {role!r} {error}")
    return roles
