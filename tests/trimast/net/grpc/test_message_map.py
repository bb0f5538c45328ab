"""Values become messages with the same fields, and what one side lacks is an error at once."""

from importlib import import_module

import pytest

from tests.harness.sources import name_of, sources
from trimast.model.access import Grant, Level
from trimast.model.agent_link import KillTask
from trimast.model.ids import FrameworkId, TaskId
from trimast.model.value import Value
from trimast.net.grpc.message_map import Converter, MessageMap
from trimast.protos.trimast.v1 import access_pb2, agent_link_pb2


class Granted(Value):
    client: str
    grant: Grant | None


def test_values_come_back_as_they_were() -> None:
    grants = MessageMap(Grant, access_pb2.Grant)
    grant = Grant(Level.DEVELOPER, ("a", "b"))
    assert grants.write(grant) == access_pb2.Grant(level="developer", roles=["a", "b"])
    assert grants.read(grants.write(grant)) == grant


def test_values_within_values_are_converted_alike() -> None:
    granted = MessageMap(Granted, access_pb2.UserGrant)
    assert granted.write(Granted("ann", Grant(Level.ADMIN))).grant.level == "admin"
    for value in (Granted("ann", Grant(Level.ADMIN)), Granted("", None)):
        assert granted.read(granted.write(value)) == value


@pytest.mark.parametrize("grace_ms", [None, 0])
def test_a_number_that_may_be_absent_is_not_zero(grace_ms: int | None) -> None:
    kills = MessageMap(KillTask, agent_link_pb2.KillTask)
    kill = KillTask(FrameworkId("f"), TaskId("t"), grace_ms)
    assert kills.read(kills.write(kill)) == kill


def test_an_unknown_member_is_an_error() -> None:
    with pytest.raises(ValueError, match="never"):
        MessageMap(Grant, access_pb2.Grant).read(access_pb2.Grant(level="never"))


def test_fields_may_have_another_form() -> None:
    upper = Converter(str.upper, str.lower)
    granted = MessageMap(Granted, access_pb2.UserGrant, {"client": upper})
    message = granted.write(Granted("ann", None))
    assert message.client == "ANN"
    assert granted.read(message) == Granted("ann", None)


def test_both_sides_have_the_same_fields() -> None:
    class Name(Value):
        name: str

    with pytest.raises(TypeError, match=r"IdentityRecord lacks Granted\.client"):
        MessageMap(Granted, access_pb2.IdentityRecord).write(Granted("", None))
    with pytest.raises(TypeError, match="Name lacks kind"):
        MessageMap(Name, access_pb2.IdentityRecord).read(access_pb2.IdentityRecord())


def test_the_functions_of_every_map_of_the_product_can_be_generated() -> None:
    """They are generated on first use, so a process starts even if a field is missing."""
    maps = []
    for path in sources():
        if "MessageMap(" not in path.read_text(encoding="utf-8"):
            continue
        name = name_of(path).removesuffix(".py").removeprefix("trimast/").replace("/", ".")
        for member in vars(import_module(f"trimast.{name}")).values():
            candidates = member.values() if isinstance(member, dict) else [member]
            maps += [found for found in candidates if isinstance(found, MessageMap)]
    assert len(maps) > 40
    for message_map in maps:
        assert callable(message_map.fill)
        assert callable(message_map.read)
