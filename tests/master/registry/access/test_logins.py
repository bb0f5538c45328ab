"""Single logins end with what derives from them, and a removed agent loses its key."""

import pytest
from msgspec.structs import replace

from tests.harness.registry.access_commands import AGENT, ALICE, FOR_AGENTS, FOR_ALICE, FOUND
from tests.harness.registry.every_command import EVERY_COMMAND
from trimast.master.registry.access.auth import LOGINS_MAX, CreateToken, EnrollIdentity
from trimast.master.registry.access.auth_state import LoginRecord
from trimast.master.registry.access.logins import CreateLink, EndLogin, EndSession, OpenSession
from trimast.master.registry.apply import apply
from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable, RemoveAgent
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.outcome import Applied
from trimast.master.registry.state import RegistryState
from trimast.master.registry.versions import AdoptRules
from trimast.model.ids import AgentId

[FIRST] = ALICE.keys


def are_applied(state: RegistryState, *commands: Command) -> bool:
    return all(isinstance(apply(state, 1, Entry(0, 0, command)), Applied) for command in commands)


def found() -> RegistryState:
    state = RegistryState()
    assert are_applied(state, FOUND, AdoptRules(3), CreateToken(replace(FOR_ALICE, uses=999)))
    return state


def log_in(key: bytes) -> EnrollIdentity:
    return EnrollIdentity(FOR_ALICE.digest, replace(ALICE, keys=(key,)), LoginRecord(key))


def test_a_pipeline_can_always_log_in_and_spares_the_first_login() -> None:
    state = found()
    keys = [b"%d" % number for number in range(2 * LOGINS_MAX)]
    assert are_applied(state, *map(log_in, keys))
    newest = keys[1 - LOGINS_MAX :]
    assert [key for key in (FIRST, *keys) if key in state.access.names_of_keys] == [FIRST, *newest]
    assert list(state.access.logins) == newest


@pytest.mark.parametrize("end", [EndLogin("alice", b"laptop"), EndSession("alice", b"tab")])
def test_a_token_does_not_outlast_its_origin_in_either_order(end: EndLogin | EndSession) -> None:
    state = found()
    token = replace(FOR_AGENTS, author="alice", author_login=b"laptop", author_session=b"tab")
    opening = (log_in(b"laptop"), CreateLink(b"link", b"laptop"), OpenSession(b"link", b"tab"))
    assert are_applied(state, *opening, CreateToken(token))
    assert not are_applied(state, replace(end, user="mallory"))
    assert are_applied(state, end)
    assert list(state.access.tokens) == [FOR_ALICE.digest]
    assert not are_applied(state, CreateToken(token))


def test_an_ended_link_opens_no_session() -> None:
    state = found()
    assert are_applied(state, CreateLink(b"link", FIRST), EndSession("alice", b"link"))
    assert not are_applied(state, OpenSession(b"link", b"tab"))


def test_a_login_that_expires_does_not_stand_in_for_the_last_administrator() -> None:
    state = found()
    assert are_applied(state, CreateToken(replace(FOR_ALICE, login_ms=9)), log_in(b"brief"))
    assert not are_applied(state, EndLogin("alice", FIRST))
    assert are_applied(state, EndLogin("alice", FIRST, is_forced=True))


def test_a_removed_agent_cannot_return() -> None:
    state = found()
    agent_id = AgentId(AGENT.name)
    example = next(command for command in EVERY_COMMAND if isinstance(command, AdmitAgent))
    admit = AdmitAgent(agent_id, example.info)
    assert are_applied(state, CreateToken(FOR_AGENTS), EnrollIdentity(FOR_AGENTS.digest, AGENT))
    assert are_applied(state, admit, MarkAgentUnreachable(agent_id), RemoveAgent(agent_id))
    assert not state.access.knows(AGENT.kind, AGENT.name, AGENT.keys[0])
    assert not are_applied(state, admit)
