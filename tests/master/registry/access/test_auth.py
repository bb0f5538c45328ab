"""Rules for tokens, enrollments, revocations and grants."""

import pytest
from msgspec.structs import replace

from tests.harness.registry.access_commands import ADDRESSES, ALICE, FOR_AGENTS, FOR_ALICE
from tests.harness.registry.users import a_story_with_users
from trimast.master.registry.access.auth import (
    CreateToken,
    EnrollIdentity,
    GrantAccess,
    RevokeIdentity,
)
from trimast.master.registry.command import Commit
from trimast.master.registry.outcome import APPLIED
from trimast.model.access import Grant, IdentityRecord, Level
from trimast.model.identity import IdentityKind
from trimast.model.refusal import Refused


def test_the_number_of_tokens_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    story = a_story_with_users()
    monkeypatch.setattr(
        "trimast.master.registry.access.auth.TOKENS_MAX", len(story.state.access.tokens)
    )
    assert isinstance(CreateToken(FOR_AGENTS).apply(story.state, Commit(98, 0, "")), Refused)

    expired_ms = max(token.ends_at_ms for token in story.state.access.tokens.values())
    assert CreateToken(FOR_AGENTS).apply(story.state, Commit(99, expired_ms, "")) is APPLIED


@pytest.mark.parametrize(
    ("kind", "token_name", "name", "is_enrolled"),
    [
        (IdentityKind.USER, "", "bob", False),
        (IdentityKind.AGENT, "a1", "a2", False),
        (IdentityKind.MASTER, "", "m2", False),
        (IdentityKind.MASTER, "", "m3", True),
        (IdentityKind.AGENT, "", "m2", True),
    ],
)
def test_a_token_enrolls_only_permitted_names(
    kind: IdentityKind, token_name: str, name: str, is_enrolled: bool
) -> None:
    story = a_story_with_users()
    story.state.access.retired_masters = ("m2",)
    story.decide(CreateToken(replace(FOR_AGENTS, kind=kind, name=token_name)))
    enroll = EnrollIdentity(FOR_AGENTS.digest, IdentityRecord(kind, name, (b"key",)))
    assert (story.decide(enroll) == APPLIED) is is_enrolled


def test_only_a_master_changes_its_addresses_without_a_token() -> None:
    enroll = EnrollIdentity(b"", replace(ALICE, addresses=ADDRESSES))
    assert isinstance(a_story_with_users().decide(enroll), Refused)


def test_a_revocation_concerns_only_one_kind_of_identity() -> None:
    story = a_story_with_users()
    assert isinstance(story.decide(RevokeIdentity(IdentityKind.AGENT, "carl")), Refused)
    revoke = RevokeIdentity(IdentityKind.USER, "bob")
    story.decide(CreateToken(replace(FOR_AGENTS, name="bob")))
    assert isinstance(story.decide(revoke), Refused)
    story.decide(CreateToken(replace(FOR_ALICE, name="bob")))
    assert story.decide(revoke) == APPLIED


def test_the_last_administrator_may_get_another_grant_of_that_level() -> None:
    assert (
        a_story_with_users().decide(GrantAccess("alice", Grant(Level.ADMIN, priority_max=5)))
        == APPLIED
    )
