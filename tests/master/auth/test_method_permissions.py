"""Each gRPC method needs a permission."""

import pytest

from trimast.auth.principal import Principal, unrestricted
from trimast.master.auth.permissions import (
    FOR_AGENTS,
    FOR_ALL,
    FOR_MACHINES,
    FOR_MASTERS,
    VERBS,
    validate_method_access,
)
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.protos.trimast.v1 import (
    access_pb2,
    agent_link_pb2,
    cluster_pb2,
    content_pb2,
    scheduler_link_pb2,
)

AGENT = Principal(IdentityKind.AGENT, "S7", None)


def all_methods() -> set[str]:
    files = (access_pb2, agent_link_pb2, cluster_pb2, content_pb2, scheduler_link_pb2)
    return {
        f"/{service.full_name}/{method.name}"
        for file in files
        for service in file.DESCRIPTOR.services_by_name.values()
        for method in service.methods
    }


def test_every_method_is_in_the_table() -> None:
    assert all_methods() == {*FOR_ALL, *FOR_AGENTS, *FOR_MACHINES, *FOR_MASTERS, *VERBS}


@pytest.mark.parametrize("level", list(Level))
def test_a_client_may_call_what_its_level_allows(level: Level) -> None:
    client = Principal(IdentityKind.USER, "alice", Grant(level))
    for method, verb in VERBS.items():
        assert (validate_method_access(method, client) is None) == bool(Grant(level).extent(verb))
    assert all(validate_method_access(method, client) is None for method in FOR_ALL)
    assert all(validate_method_access(method, client) for method in FOR_MASTERS)
    assert all(
        "is not an agent" in str(validate_method_access(method, client))
        for method in FOR_AGENTS | FOR_MACHINES
    )


def test_an_agent_reaches_nothing_but_its_own_service() -> None:
    served = {method for method in all_methods() if validate_method_access(method, AGENT) is None}
    assert served == FOR_ALL | FOR_AGENTS | FOR_MACHINES


def test_users_of_this_machine_may_call_all_but_unknown_methods() -> None:
    root = unrestricted("root")
    assert all(validate_method_access(method, root) is None for method in all_methods())
    assert (
        validate_method_access("/trimast.v1.Cluster/New", root)
        == "no permission allows this method"
    )
