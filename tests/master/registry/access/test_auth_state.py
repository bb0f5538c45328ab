"""Queries and changes of the identities and tokens in the registry."""

from msgspec.structs import replace

from tests.harness.registry.access_commands import FOR_AGENTS, FOR_ALICE
from tests.harness.registry.users import a_story_with_users
from trimast.master.registry.access.auth_state import AccessState
from trimast.model.access import IdentityRecord
from trimast.model.identity import IdentityKind


def test_only_an_enrolled_agent_has_a_key() -> None:
    access = a_story_with_users().state.access
    assert access.key_of_agent("a1") == ""
    access.put_identity(IdentityRecord(IdentityKind.AGENT, "a1", (b"\xab",)))
    assert access.key_of_agent("a1") == "ab"


def test_a_user_without_permissions_is_limited() -> None:
    assert a_story_with_users().state.access.is_limited("stranger", is_enrolled=True)


def test_the_surviving_master_is_not_revoked() -> None:
    access = a_story_with_users().state.access
    access.put_identity(IdentityRecord(IdentityKind.MASTER, "m2", (b"key of m2",)))
    access.revoke_other_masters("m2")
    assert access.master_ids == ["m2"]
    assert (IdentityKind.USER, "alice") in access.identities


def test_the_tokens_of_other_authors_stay() -> None:
    access = AccessState()
    for author in ("carl", "dora"):
        access.put_token(replace(FOR_AGENTS, digest=author.encode(), author=author), 0)
    access.delete_tokens_by("carl")
    assert list(access.tokens) == [b"dora"]


def test_a_new_token_removes_those_that_have_just_expired() -> None:
    access = AccessState()
    access.put_token(FOR_ALICE, 0)
    access.put_token(FOR_AGENTS, FOR_ALICE.ends_at_ms)
    assert list(access.tokens) == [FOR_AGENTS.digest]
