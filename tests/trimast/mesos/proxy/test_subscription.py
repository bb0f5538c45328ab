"""The next leader offers to the same roles as the last one."""

import pytest

from trimast.master.leader.events import FrameworkSubscribed
from trimast.master.leader.presence import StreamId
from trimast.master.mesos.scheduler_codec import event_from_call
from trimast.mesos.proxy.framework import update_subscription
from trimast.protos.mesos.v1.mesos_pb2 import FrameworkInfo
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call


def info(roles: str) -> FrameworkInfo:
    """Each letter is a role. Without any, it is a framework from before MULTI_ROLE."""
    many = [FrameworkInfo.Capability(type=FrameworkInfo.Capability.MULTI_ROLE)] if roles else []
    return FrameworkInfo(user="u", name="n", roles=[*roles], capabilities=many)


def suppress(roles: str = "") -> Call:
    return Call(type=Call.SUPPRESS, suppress=Call.Suppress(roles=[*roles]))


def revive(roles: str = "") -> Call:
    return Call(type=Call.REVIVE, revive=Call.Revive(roles=[*roles]))


def update(roles: str, suppressed: str = "") -> Call:
    body = Call.UpdateFramework(framework_info=info(roles), suppressed_roles=[*suppressed])
    return Call(type=Call.UPDATE_FRAMEWORK, update_framework=body)


@pytest.mark.parametrize(
    ("roles", "at_first", "calls", "suppressed"),
    [
        ("ab", "a", [revive()], ""),
        ("ab", "", [suppress()], "ab"),
        ("ab", "", [suppress("ab"), revive("a")], "b"),
        ("ab", "a", [suppress("bx"), revive("ax")], "a"),
        ("ab", "", [suppress(), update("ab")], ""),
        ("ab", "a", [update("bc", "c")], "c"),
        ("", "", [suppress()], "*"),
    ],
)
def test_a_leader_reads_which_roles_want_no_offers(
    roles: str, at_first: str, calls: list[Call], suppressed: str
) -> None:
    body = Call.Subscribe(framework_info=info(roles), suppressed_roles=[*at_first])
    subscribe = Call(type=Call.SUBSCRIBE, subscribe=body)
    for call in calls:
        update_subscription(subscribe.subscribe, call)
    event = event_from_call(StreamId(1), subscribe)
    assert isinstance(event, FrameworkSubscribed)
    assert event.suppressed == {*suppressed}
