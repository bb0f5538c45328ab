"""Commands about access, applied to the registry."""

import pytest
from msgspec.structs import replace

from tests.harness.registry.access_commands import (
    AGENT,
    ALICE,
    AUTHORITY,
    FOR_AGENTS,
    FOUND,
    M1,
    NEXT_AUTHORITY,
)
from trimast.master.registry.access.auth import (
    AccessCommand,
    CreateToken,
    DeleteToken,
    EnrollIdentity,
    FinishRotation,
    GrantAccess,
    RecordAction,
    RevokeIdentity,
    RotateAuthority,
    SwitchAuthority,
)
from trimast.master.registry.access.auth_state import AccessState
from trimast.model.access import FULL_ACCESS, Grant, IdentityRecord, Level
from trimast.model.identity import IdentityKind
from trimast.model.refusal import RefusalReason, Refused

FOR_ALICE = replace(FOR_AGENTS, digest=b"for alice", kind=IdentityKind.USER, name="alice")
DEVELOPER = Grant(Level.DEVELOPER)


def founded(*more: AccessCommand) -> AccessState:
    state = AccessState()
    for command in (FOUND, *more):
        assert not isinstance(command.change(state, 1_000), Refused)
    return state


def refusal_of(state: AccessState, command: AccessCommand, at_ms: int = 1_000) -> str:
    version = state.version
    outcome = command.change(state, at_ms)
    assert isinstance(outcome, Refused)
    assert state.version == version
    return outcome.detail


def an_agent(name: str, key: bytes) -> IdentityRecord:
    return replace(AGENT, name=name, keys=(key,))


def test_a_founded_cluster_has_an_authority_and_an_administrator() -> None:
    state = founded()
    assert state.authorities == (AUTHORITY,)
    assert state.grant_of("alice") == FULL_ACCESS
    assert state.grant_of("bob") is None
    assert state.knows(IdentityKind.MASTER, "m1", M1.keys[0])
    assert not state.knows(IdentityKind.AGENT, "m1", M1.keys[0])
    assert not state.knows(IdentityKind.MASTER, "m1", b"another key")
    assert refusal_of(state, FOUND) == "the cluster has an authority already"


def test_without_an_authority_in_the_registry_its_certificates_are_enough() -> None:
    state = AccessState()
    assert state.knows(IdentityKind.USER, "anybody", b"any key")
    assert state.grant_of("anybody") == FULL_ACCESS
    assert "no authority" in refusal_of(state, CreateToken(FOR_AGENTS))


def test_a_token_is_exchanged_for_identities_until_it_is_used_up() -> None:
    state = founded(CreateToken(FOR_AGENTS), EnrollIdentity(FOR_AGENTS.digest, AGENT))
    assert state.knows(IdentityKind.AGENT, "S7", AGENT.keys[0])
    again = EnrollIdentity(FOR_AGENTS.digest, an_agent("S8", AGENT.keys[0])).change(state, 1_000)
    assert isinstance(again, Refused)
    assert again.reason is RefusalReason.NOTHING_TO_DO, "the first answer was lost"
    assert state.names_of_keys[AGENT.keys[0]] == (IdentityKind.AGENT, "S7")
    assert state.tokens[FOR_AGENTS.digest].uses == 1
    EnrollIdentity(FOR_AGENTS.digest, an_agent("S8", b"8")).change(state, 1_000)
    used_up = refusal_of(state, EnrollIdentity(FOR_AGENTS.digest, an_agent("S9", b"9")))
    assert used_up == "the token is used up"


@pytest.mark.parametrize(
    ("enroll", "at_ms", "reason"),
    [
        (EnrollIdentity(b"unknown", AGENT), 1_000, "token is unknown"),
        (EnrollIdentity(FOR_AGENTS.digest, AGENT), 5_000, "has expired"),
        (
            EnrollIdentity(FOR_AGENTS.digest, replace(M1, keys=(b"x",))),
            1_000,
            "agents, not for masters",
        ),
        (
            EnrollIdentity(FOR_ALICE.digest, replace(ALICE, name="bob", keys=(b"x",))),
            1_000,
            "for alice, not for bob",
        ),
    ],
)
def test_other_tokens_are_refused(enroll: EnrollIdentity, at_ms: int, reason: str) -> None:
    state = founded(CreateToken(FOR_AGENTS), CreateToken(FOR_ALICE))
    assert reason in refusal_of(state, enroll, at_ms)


def test_a_machine_cannot_take_the_name_of_another() -> None:
    state = founded(CreateToken(FOR_AGENTS), EnrollIdentity(FOR_AGENTS.digest, AGENT))
    taken = refusal_of(state, EnrollIdentity(FOR_AGENTS.digest, replace(AGENT, keys=(b"x",))))
    assert taken == "another machine is agent S7; choose another id, or revoke that agent first"


def test_the_access_rules_list_the_keys_of_revoked_masters() -> None:
    token = replace(FOR_AGENTS, kind=IdentityKind.MASTER)
    second = replace(M1, name="m2", keys=(b"second",))
    state = founded(CreateToken(token), EnrollIdentity(token.digest, second))
    state.revoke_other_masters("m2")
    assert state.rules.revoked_masters == M1.keys


def test_the_id_of_a_retired_master_is_not_given_out_again() -> None:
    token = replace(FOR_AGENTS, kind=IdentityKind.MASTER)
    state = founded(CreateToken(token))
    state.revoke_other_masters("survivor")
    assert state.revoked_masters == M1.keys
    assert state.new_master_id() == "m2"
    again = EnrollIdentity(token.digest, replace(M1, keys=(b"new",)))
    assert refusal_of(state, again) == "m1 is the id of a retired master; choose another id"


def test_a_master_that_joins_again_changes_its_addresses_without_a_token() -> None:
    state = founded(EnrollIdentity(b"no token", replace(M1, addresses="b:1/b:2/b:3")))
    assert state.identities[IdentityKind.MASTER, "m1"].addresses == "b:1/b:2/b:3"


def test_a_client_may_have_several_machines() -> None:
    many = replace(FOR_ALICE, uses=2)
    state = founded(
        CreateToken(many), EnrollIdentity(many.digest, replace(ALICE, keys=(b"laptop",)))
    )
    assert state.knows(IdentityKind.USER, "alice", b"laptop")
    assert state.knows(IdentityKind.USER, "alice", ALICE.keys[0])


def test_a_revoked_identity_is_refused_at_once() -> None:
    state = founded(
        CreateToken(FOR_AGENTS),
        EnrollIdentity(FOR_AGENTS.digest, AGENT),
        GrantAccess("bob", FULL_ACCESS),
        CreateToken(replace(FOR_ALICE, name="bob")),
        EnrollIdentity(FOR_ALICE.digest, replace(ALICE, name="bob", keys=(b"bob",))),
        RevokeIdentity(IdentityKind.AGENT, "S7"),
        RevokeIdentity(IdentityKind.USER, "alice"),
    )
    assert not state.knows(IdentityKind.AGENT, "S7", AGENT.keys[0])
    assert state.grant_of("alice") is None
    assert "no agent S7" in refusal_of(state, RevokeIdentity(IdentityKind.AGENT, "S7"))


def test_a_revoked_master_cannot_join_again_with_its_key() -> None:
    state = founded(CreateToken(replace(FOR_AGENTS, kind=M1.kind)), RevokeIdentity(M1.kind, "m1"))
    assert state.revoked_masters == M1.keys
    assert "was revoked" in refusal_of(state, EnrollIdentity(FOR_AGENTS.digest, M1))


def test_the_last_administrator_stays() -> None:
    state = founded(GrantAccess("bob", FULL_ACCESS))
    for command in (
        RevokeIdentity(IdentityKind.USER, "alice"),
        GrantAccess("alice", DEVELOPER),
        GrantAccess("alice", None),
    ):
        # bob has never logged in.
        assert "alice is the last administrator" in refusal_of(state, command)


def test_permissions_are_changed_and_taken_away() -> None:
    state = founded(GrantAccess("bob", DEVELOPER))
    assert state.grant_of("bob") == DEVELOPER
    assert "already" in refusal_of(state, GrantAccess("bob", DEVELOPER))
    GrantAccess("bob", None).change(state, 1_000)
    assert state.grant_of("bob") is None


def test_an_authority_is_replaced_in_three_steps() -> None:
    state = founded()
    for too_early in (SwitchAuthority(), FinishRotation()):
        assert "no rotation" in refusal_of(state, too_early)
    for step, authorities in (
        (RotateAuthority(NEXT_AUTHORITY), [AUTHORITY, NEXT_AUTHORITY]),
        (SwitchAuthority(), [NEXT_AUTHORITY, replace(AUTHORITY, is_retired=True)]),
        (FinishRotation(), [NEXT_AUTHORITY]),
    ):
        step.change(state, 1_000)
        assert [*state.authorities] == authorities


def test_expired_tokens_are_forgotten() -> None:
    state = founded(CreateToken(FOR_AGENTS), CreateToken(FOR_ALICE))
    DeleteToken(FOR_ALICE.digest).change(state, 1_000)
    assert "no such token" in refusal_of(state, DeleteToken(FOR_ALICE.digest))
    CreateToken(replace(FOR_ALICE, ends_at_ms=9_000)).change(state, 6_000)
    assert list(state.tokens) == [FOR_ALICE.digest]


def test_a_recorded_action_changes_nothing() -> None:
    state = founded()
    version = state.version
    RecordAction("pause t1").change(state, 1_000)
    assert state.version == version
