"""Checks the roles and Unix users in the calls of a framework."""

from collections.abc import Iterator
from typing import Final

from trimast.auth.access_log import record_refused
from trimast.auth.principal import Principal
from trimast.model.access import validate_run
from trimast.model.framework import DEFAULT_ROLE
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

_Call: Final = scheduler_pb2.Call
_MULTI_ROLE: Final = mesos_pb2.FrameworkInfo.Capability.MULTI_ROLE


def check_framework(principal: Principal, call: scheduler_pb2.Call) -> None:
    """Raise BadMessage if a framework's call uses a role or Unix user that is not allowed."""
    grant = principal.grant
    if grant is None or not (grant.roles or grant.users):
        return
    # Calls that name no role use the granted ones. The framework's own roles were checked when it
    # subscribed.
    roles = list(grant.roles) or [DEFAULT_ROLE]
    users = list(_unix_users(call))
    if call.type in {_Call.SUBSCRIBE, _Call.UPDATE_FRAMEWORK}:
        info = _info(call)
        may_have_none = any(capability.type == _MULTI_ROLE for capability in info.capabilities)
        if info.roles or not may_have_none:
            roles = list(info.roles) or [info.role or DEFAULT_ROLE]
        users.append(info.user)
    elif not users:
        return
    for role in roles:
        error = validate_run(principal.name, grant, role, users)
        if error is not None:
            record_refused_call(call, error)
            raise BadMessage(error)


def record_refused_call(call: scheduler_pb2.Call, error: str) -> None:
    """Record in the access log that the current user may not make this call."""
    framework = call.framework_id.value or _info(call).name
    record_refused(f"{_Call.Type.Name(call.type)} of framework {framework}", error)


def _info(call: scheduler_pb2.Call) -> mesos_pb2.FrameworkInfo:
    if call.type == _Call.SUBSCRIBE:
        return call.subscribe.framework_info
    return call.update_framework.framework_info


def _unix_users(call: scheduler_pb2.Call) -> Iterator[str]:
    """Yield the Unix users that the tasks and checks of an ACCEPT name.

    Tasks that name none run as the framework's Unix user.
    """
    if call.type != _Call.ACCEPT:
        return
    for operation in call.accept.operations:
        if operation.launch_group.executor.command.user:
            yield operation.launch_group.executor.command.user
        for task in (*operation.launch.task_infos, *operation.launch_group.task_group.tasks):
            checks = (task.health_check.command, task.check.command.command)
            for command in (task.command, task.executor.command, *checks):
                if command.user:
                    yield command.user
