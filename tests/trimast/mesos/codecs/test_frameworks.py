"""Conversion of frameworks."""

import pytest

from trimast.mesos.codecs.frameworks import framework_info_from_proto, framework_info_to_proto
from trimast.model.framework import FrameworkInfo
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

ONE_ROLE = FrameworkInfo(
    name="n",
    user="u",
    failover_timeout_ms=1_500,
    checkpoint=True,
    roles=("eng/web",),
    capabilities=frozenset({"PARTITION_AWARE"}),
    principal="p",
    hostname="h",
    webui_url="http://x",
    labels=(("k", "v"),),
)
MANY_ROLES = FrameworkInfo(
    name="n", roles=("a", "b"), capabilities=frozenset({"MULTI_ROLE", "GPU_RESOURCES"})
)


@pytest.mark.parametrize("info", [ONE_ROLE, MANY_ROLES, FrameworkInfo(name="plain")])
def test_a_framework_survives_encoding_and_decoding(info: FrameworkInfo) -> None:
    assert framework_info_from_proto(framework_info_to_proto(info)) == info


def test_a_framework_with_several_roles_says_that_it_understands_them() -> None:
    message = framework_info_to_proto(FrameworkInfo("n", roles=("a", "b")))
    assert framework_info_from_proto(message).capabilities == {"MULTI_ROLE"}


@pytest.mark.parametrize("role", ["", "a b", "/a", "a/", "a//b", ".", "a/..", "-x", "a/*", "a\tb"])
def test_an_invalid_role_is_refused(role: str) -> None:
    message = framework_info_to_proto(MANY_ROLES)
    message.roles.append(role)
    with pytest.raises(BadMessage, match="role"):
        framework_info_from_proto(message)


@pytest.mark.parametrize("seconds", [-1e300, float("nan"), float("inf"), 1e300])
def test_a_failover_timeout_out_of_range_is_refused(seconds: float) -> None:
    message = mesos_pb2.FrameworkInfo(user="u", name="n", failover_timeout=seconds)
    with pytest.raises(BadMessage, match=r"failover_timeout .* is invalid"):
        framework_info_from_proto(message)


@pytest.mark.parametrize(("seconds", "days"), [(-1, 0), (2**31 - 1, 366)])
def test_a_failover_timeout_that_mesos_accepts_is_put_into_range(seconds: int, days: int) -> None:
    message = mesos_pb2.FrameworkInfo(user="u", name="n", failover_timeout=seconds)
    assert framework_info_from_proto(message).failover_timeout_ms == days * 86_400_000


def test_a_role_named_twice_is_refused() -> None:
    message = framework_info_to_proto(MANY_ROLES)
    message.roles.append("a")
    with pytest.raises(BadMessage, match="contains a role twice"):
        framework_info_from_proto(message)
