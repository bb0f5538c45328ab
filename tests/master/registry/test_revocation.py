"""A revoked client has nothing left with which it could return."""

from msgspec.structs import replace

from tests.harness.registry.access_commands import ALICE, FOR_AGENTS
from tests.harness.registry.story import Story
from tests.harness.registry.users import a_story_with_users
from trimast.master.registry.access.auth import (
    CreateToken,
    EnrollIdentity,
    GrantAccess,
    RevokeIdentity,
)
from trimast.master.registry.outcome import Applied, Outcome
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.refusal import RefusalReason, Refused

FOR_CARL = replace(FOR_AGENTS, digest=b"for carl", kind=IdentityKind.USER, name="carl")
CARL = replace(ALICE, name="carl", keys=(b"key of carl",))
REVOKE = RevokeIdentity(IdentityKind.USER, "carl")


def test_a_client_that_has_never_logged_in_loses_token_and_permissions() -> None:
    story = a_story_with_users()
    story.decide(CreateToken(FOR_CARL))
    assert isinstance(story.decide(REVOKE), Applied)
    assert "carl" not in story.state.access.grants
    assert_invalid(story.decide(EnrollIdentity(FOR_CARL.digest, CARL)), "token is unknown")
    assert_invalid(story.decide(REVOKE), "there is no user carl")


def test_a_client_cannot_return_with_another_token() -> None:
    story = a_story_with_users()
    story.decide(CreateToken(replace(FOR_CARL, uses=2)))
    assert isinstance(story.decide(EnrollIdentity(FOR_CARL.digest, CARL)), Applied)
    assert isinstance(story.decide(REVOKE), Applied)
    assert (IdentityKind.USER, "carl") not in story.state.access.identities
    again = EnrollIdentity(FOR_CARL.digest, replace(CARL, keys=(b"another key",)))
    assert_invalid(story.decide(again), "token is unknown")


def revoked_carl() -> Story:
    story = a_story_with_users()
    assert isinstance(story.decide(REVOKE), Applied)
    return story


def test_nobody_else_gets_the_name_of_a_revoked_client() -> None:
    story = revoked_carl()
    why = "carl was revoked at 1970-01-01T00:00Z, and this name still owns the remaining jobs"
    assert_invalid(story.decide(CreateToken(FOR_CARL)), why)
    assert_invalid(story.decide(GrantAccess("carl", Grant(Level.VIEWER))), why)
    assert not story.state.access.tokens_of("carl")


def test_the_same_person_can_return_and_be_revoked_again() -> None:
    story = revoked_carl()
    again = CreateToken(replace(FOR_CARL, is_same_person=True))
    assert isinstance(story.decide(again), Applied)
    assert isinstance(story.decide(EnrollIdentity(FOR_CARL.digest, CARL)), Applied)
    another_machine = CreateToken(replace(FOR_CARL, digest=b"another"))
    assert isinstance(story.decide(another_machine), Applied)
    assert isinstance(story.decide(REVOKE), Applied)
    assert_invalid(story.decide(another_machine), "carl was revoked")


def test_the_last_administrator_and_unknown_agents_are_not_revoked() -> None:
    story = a_story_with_users()
    assert_invalid(story.decide(RevokeIdentity(IdentityKind.USER, "alice")), "last admin")
    assert_invalid(story.decide(RevokeIdentity(IdentityKind.AGENT, "S9")), "there is no agent S9")


def assert_invalid(outcome: Outcome, why: str) -> None:
    assert isinstance(outcome, Refused)
    assert outcome.reason is RefusalReason.INVALID
    assert why in outcome.detail
