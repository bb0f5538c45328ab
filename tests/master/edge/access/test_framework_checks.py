"""Roles and users that a framework may use, by the permissions of its client."""

import dataclasses
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.descriptor import Descriptor
from msgspec.structs import replace

from master.edge.access.framework_checks import attach_owner, check_framework, note_if_refused
from master.leader.effects import CloseFrameworkStream
from master.leader.events import FrameworkSubscribed
from master.presence.frameworks import StreamId
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.scheduler import scheduler_pb2
from trimast.edge.access.access_log import AccessLog
from trimast.edge.access.principal import Principal, acting_for
from trimast.edge.wire.bad_message import BadMessage
from trimast.model.access import Grant, Level
from trimast.model.framework import FrameworkInfo
from trimast.model.identity import IdentityKind


def alice(*, roles: tuple[str, ...] = (), users: tuple[str, ...] = ()) -> Principal:
    return Principal(IdentityKind.USER, "alice", Grant(Level.DEVELOPER, roles, users))


def subscribe(role: str, user: str) -> scheduler_pb2.Call:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.SUBSCRIBE)
    call.subscribe.framework_info.roles.append(role)
    call.subscribe.framework_info.user = user
    return call


def accept(user: str) -> scheduler_pb2.Call:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
    call.accept.operations.add().launch.task_infos.add().command.user = user
    return call


def test_a_framework_subscribes_with_allowed_roles_and_users() -> None:
    check_framework(alice(), subscribe("any", "root"))
    limited = alice(roles=("team/*",), users=("web",))
    check_framework(limited, subscribe("team/a", "web"))
    with pytest.raises(BadMessage, match="role 'other' is not among"):
        check_framework(limited, subscribe("other", "web"))
    with pytest.raises(BadMessage, match="user 'root' is not allowed"):
        check_framework(limited, subscribe("team/a", "root"))


def test_a_framework_may_have_no_role_yet_but_not_a_foreign_user() -> None:
    limited = alice(roles=("team/*",), users=("web",))
    for user, error in (("web", None), ("root", "user 'root' is not allowed")):
        call = subscribe("any", user)
        info = call.subscribe.framework_info
        info.ClearField("roles")
        info.capabilities.add(type=mesos_pb2.FrameworkInfo.Capability.MULTI_ROLE)
        with pytest.raises(BadMessage, match=error) if error else nullcontext():
            check_framework(limited, call)


def test_a_task_cannot_name_another_user() -> None:
    limited = alice(users=("web",))
    check_framework(limited, accept("web"))
    check_framework(limited, accept(""))
    group = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
    group.accept.operations.add().launch_group.executor.command.user = "root"
    for call in (accept("root"), group):
        with pytest.raises(BadMessage, match="user 'root' is not allowed"):
            check_framework(limited, call)


def commands_in(message: Descriptor) -> Iterator[tuple[str, ...]]:
    """The path of each CommandInfo in such a message."""
    for field in message.fields:
        if field.message_type is mesos_pb2.CommandInfo.DESCRIPTOR:
            yield (field.name,)
        elif field.message_type not in {None, message}:
            yield from ((field.name, *rest) for rest in commands_in(field.message_type))


@pytest.mark.parametrize("path", [*commands_in(mesos_pb2.Offer.Operation.DESCRIPTOR)], ids=".".join)
def test_no_command_of_an_operation_can_name_another_user(path: tuple[str, ...]) -> None:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
    place: Any = call.accept.operations.add()
    for name in path:
        place = getattr(place, name)
        place = place.add() if hasattr(place, "add") else place
    place.user = "0"
    with pytest.raises(BadMessage, match="user '0' is not allowed"):
        check_framework(alice(users=("web",)), call)


@pytest.mark.parametrize(("kind", "owner"), [(IdentityKind.USER, "alice"), (None, "claimed")])
def test_a_framework_subscribes_in_the_name_of_its_client(
    kind: IdentityKind | None, owner: str
) -> None:
    info = FrameworkInfo("f", principal="claimed")
    event = FrameworkSubscribed(StreamId(1), None, info)
    with acting_for(Principal(kind, "alice", None)):
        owned = replace(info, principal=owner)
        expected = dataclasses.replace(event, info=owned, by="alice", is_enrolled=kind is not None)
        assert attach_owner(event) == expected
        assert attach_owner(None) is None


def test_only_refusals_are_noted_when_a_stream_is_closed(tmp_path: Path) -> None:
    log = AccessLog(tmp_path)
    log.begin_call("10.0.0.7")
    with acting_for(alice()):
        note_if_refused(CloseFrameworkStream(StreamId(1), "Framework failed over"))
        note_if_refused(CloseFrameworkStream(StreamId(1), "too many", is_refusal=True))
    [line] = log.file.lines()
    assert b'"run a framework", "refused": "too many"' in line
