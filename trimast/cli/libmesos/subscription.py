"""Keeps the SUBSCRIBE call of a framework up to date for the next leader.

The client does not notice failovers, so it does not repeat which roles it wants offers for.
"""

from protos.mesos.v1.mesos_pb2 import FrameworkInfo
from protos.mesos.v1.scheduler.scheduler_pb2 import Call
from trimast.edge.wire.framework_codec import framework_info_from_proto


def note_accepted(subscribe: Call.Subscribe, call: Call) -> None:
    """Apply a call to the stored subscription, as the leader has applied it."""
    if call.type == Call.UPDATE_FRAMEWORK:
        subscribe.framework_info.CopyFrom(call.update_framework.framework_info)
        subscribe.suppressed_roles[:] = call.update_framework.suppressed_roles
    elif call.type == Call.SUPPRESS:
        named = _affected_roles(subscribe.framework_info, {*call.suppress.roles})
        subscribe.suppressed_roles[:] = sorted({*subscribe.suppressed_roles} | named)
    elif call.type == Call.REVIVE:
        named = _affected_roles(subscribe.framework_info, {*call.revive.roles})
        subscribe.suppressed_roles[:] = sorted({*subscribe.suppressed_roles} - named)


def _affected_roles(info: FrameworkInfo, named: set[str]) -> set[str]:
    """Return the roles that a call affects: all by default, none if it names a foreign role."""
    own = {*framework_info_from_proto(info).roles}
    return (named or own) if named <= own else set()
