"""Checks that a framework uses only the roles and Unix users that its owner is granted."""

import dataclasses
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from master.leader.effects import CloseFrameworkStream
from master.leader.events import FrameworkSubscribed, LeaderEvent
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.scheduler import scheduler_pb2
from trimast.edge.access.access_log import note_refused
from trimast.edge.access.principal import Principal, current_principal
from trimast.edge.wire.bad_message import BadMessage
from trimast.model.access import validate_run
from trimast.model.framework import DEFAULT_ROLE

_Call: Final = scheduler_pb2.Call
_MULTI_ROLE: Final = mesos_pb2.FrameworkInfo.Capability.MULTI_ROLE


def check_framework(principal: Principal, call: scheduler_pb2.Call) -> None:
    """Raise BadMessage if a framework's call uses a role or Unix user that is not allowed."""
    grant = principal.grant
    if grant is None or not (grant.roles or grant.users):
        return
    # Calls that name no role use the granted ones. The framework's own roles were checked when it
    # subscribed.
    roles, users = list(grant.roles) or [DEFAULT_ROLE], list(_unix_users(call))
    if call.type in {_Call.SUBSCRIBE, _Call.UPDATE_FRAMEWORK}:
        info = _info(call)
        may_have_none = any(each.type == _MULTI_ROLE for each in info.capabilities)
        if info.roles or not may_have_none:
            roles = list(info.roles) or [info.role or DEFAULT_ROLE]
        users.append(info.user)
    elif not users:
        return
    for role in roles:
        error = validate_run(principal.name, grant, role, users)
        if error is not None:
            note_refused_call(call, error)
            raise BadMessage(error)


def note_refused_call(call: scheduler_pb2.Call, error: str) -> None:
    """Record in the access log that the current user may not make this call."""
    framework = call.framework_id.value or _info(call).name
    note_refused(f"{_Call.Type.Name(call.type)} of framework {framework}", error)


def note_if_refused(closing: CloseFrameworkStream) -> None:
    """Record in the access log that the leader closed a stream, if the cause was a refusal."""
    if closing.is_refusal:
        note_refused("run a framework", closing.error)


def attach_owner(event: LeaderEvent | None) -> LeaderEvent | None:
    """Return the event, with the current user as the owner if it subscribes a framework.

    If users have certificates or passwords, a framework id belongs to the user who used it first.
    """
    if not isinstance(event, FrameworkSubscribed):
        return event
    principal = current_principal()
    info = event.info
    if principal.kind is not None:
        info = replace(info, principal=principal.by)
    return dataclasses.replace(event, info=info, by=principal.by, is_enrolled=principal.is_enrolled)


def _info(call: scheduler_pb2.Call) -> mesos_pb2.FrameworkInfo:
    if call.type == _Call.SUBSCRIBE:
        return call.subscribe.framework_info
    return call.update_framework.framework_info


def _unix_users(call: scheduler_pb2.Call) -> Iterator[str]:
    """Yield the Unix users that the tasks and checks of an ACCEPT name.

    Tasks that name none run as the framework's Unix user.
    """
    for operation in call.accept.operations if call.type == _Call.ACCEPT else ():
        if operation.launch_group.executor.command.user:
            yield operation.launch_group.executor.command.user
        for task in (*operation.launch.task_infos, *operation.launch_group.task_group.tasks):
            checks = (task.health_check.command, task.check.command.command)
            for command in (task.command, task.executor.command, *checks):
                if command.user:
                    yield command.user
