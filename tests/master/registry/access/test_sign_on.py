"""Subjects become users, and groups decide their permissions."""

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from tests.harness.registry.access_commands import FOUND, PROVIDER, VISION
from trimast.auth.identity_directory import FRESH_S
from trimast.master.registry.access.auth import GrantAccess, MapAccount, RevokeIdentity
from trimast.master.registry.access.auth_state import LoginRecord
from trimast.master.registry.access.logins import EndLogin, ExpireLogins
from trimast.master.registry.access.sign_on import GrantGroup, LinkUser, SetProvider, SignOn
from trimast.master.registry.access.sign_on_records import LOGIN_MS, GroupGrant, Provider
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED
from trimast.master.registry.state import RegistryState
from trimast.master.registry.versions import validate_supported
from trimast.model.access import FULL_ACCESS, Grant, IdentityRecord, Level
from trimast.model.identity import IdentityKind
from trimast.model.refusal import Refused
from trimast.model.releases import COMMAND_VERSION

COMMIT = Commit(1, at_ms=0, by="alice")
ADA = SignOn(PROVIDER, "s1", "ada", ("all", "nlp", "vision"), LoginRecord(b"key"), b"sealed")
RENEWAL = replace(ADA, is_renewal=True)
STRANGER = replace(ADA, subject="s2", login=LoginRecord(b"other key"))
REVOKE = RevokeIdentity(IdentityKind.USER, "ada")


def state_after(*commands: Command) -> RegistryState:
    state = RegistryState()
    state.rules_version = COMMAND_VERSION
    for command in (FOUND, SetProvider(PROVIDER), GrantGroup("vision", VISION), *commands):
        assert command.apply(state, COMMIT) is APPLIED
    return state


def test_sign_on_waits_for_the_new_rules() -> None:
    state = RegistryState()
    for command in (SetProvider(PROVIDER), GrantGroup("vision", VISION), ADA):
        assert isinstance(command.apply(state, COMMIT), Refused)


@pytest.mark.parametrize(
    "provider",
    [
        replace(PROVIDER, domain="example.org"),
        replace(PROVIDER, groups_separator=","),
        replace(PROVIDER, scopes=("openid",)),
        replace(PROVIDER, sealed_secret=b"sealed"),
    ],
)
def test_an_option_waits_for_the_masters_that_would_drop_it(provider: Provider) -> None:
    assert validate_supported(SetProvider(PROVIDER), {"m1": 4}) is None
    assert "upgrade that master" in str(validate_supported(SetProvider(provider), {"m1": 4}))
    assert validate_supported(SetProvider(provider), {"m1": COMMAND_VERSION}) is None


def test_a_provider_without_the_optional_fields_is_read() -> None:
    stored = msgpack.encode(["https://id.example", "trimast", "groups", "preferred_username"])
    assert msgpack.decode(stored, type=Provider) == PROVIDER


def test_members_have_the_union_of_the_present_grants_of_their_groups() -> None:
    nlp = GroupGrant(Grant(Level.DEVELOPER, ("nlp",), priority_max=5))
    state = state_after(
        ADA, GrantGroup("nlp", nlp), GrantGroup("all", GroupGrant(Grant(Level.VIEWER)))
    )
    assert state.access.grants["ada"] == replace(nlp.grant, roles=("nlp", "vision"))
    assert state.access.accounts["ada"].login == "ada"
    GrantGroup("vision", None).apply(state, COMMIT)
    assert state.access.grants["ada"] == nlp.grant
    assert state.access.accounts["ada"].login == ""
    replace(RENEWAL, groups=()).apply(state, COMMIT)
    assert "ada" not in state.access.grants
    assert isinstance(GrantAccess("ada", FULL_ACCESS).apply(state, COMMIT), Refused)


@pytest.mark.parametrize("name", ["root", "0", "", "a@b", "alice", "Alice", "ada", "bob", "vsmith"])
def test_a_name_from_the_provider_takes_nobody_over(name: str) -> None:
    bob = (GrantAccess("bob", FULL_ACCESS), RevokeIdentity(IdentityKind.USER, "bob"))
    state = state_after(ADA, MapAccount("vera", "vsmith"), *bob)
    assert isinstance(replace(STRANGER, user=name).apply(state, COMMIT), Refused)


def test_the_same_subject_of_another_issuer_is_another_person() -> None:
    other = replace(PROVIDER, issuer="https://other.example")
    state = state_after(ADA, SetProvider(other))
    assert isinstance(replace(STRANGER, provider=other, subject="s1").apply(state, COMMIT), Refused)
    assert not state.access.renewals


def test_an_administrator_can_link_a_user_who_has_had_tokens() -> None:
    state = state_after(LinkUser("vera", "s1"), replace(ADA, user="vera"))
    assert state.access.grants["vera"] == VISION.grant
    assert isinstance(LinkUser("alice", "s2").apply(state, COMMIT), Refused)


def test_a_linked_user_loses_the_logins_from_tokens() -> None:
    state = state_after(LinkUser("vera", "s1"))
    state.access.put_identity(IdentityRecord(IdentityKind.USER, "vera", (b"from a token",)))
    replace(ADA, user="vera").apply(state, COMMIT)
    ExpireLogins().apply(state, replace(COMMIT, at_ms=LOGIN_MS))
    assert b"from a token" not in state.access.names_of_keys


def test_a_client_checks_its_certificate_long_before_its_login_ends() -> None:
    assert FRESH_S * 1000 < LOGIN_MS / 4


@pytest.mark.parametrize("end", [None, EndLogin("ada", b"key"), REVOKE, SetProvider(None)], ids=str)
def test_an_expired_login_is_renewable_until_it_is_ended(end: Command | None) -> None:
    state = state_after(ADA)
    assert ExpireLogins().apply(state, replace(COMMIT, at_ms=LOGIN_MS)) is APPLIED
    assert b"key" not in state.access.names_of_keys
    assert "ada" in state.access.grants
    if end is not None:
        assert end.apply(state, COMMIT) is APPLIED
    assert (RENEWAL.apply(state, COMMIT) is APPLIED) == (end is None)


def test_a_revoked_user_gets_nothing_from_a_group() -> None:
    state = state_after(ADA, REVOKE, GrantGroup("all", GroupGrant(FULL_ACCESS)))
    assert isinstance(ADA.apply(state, COMMIT), Refused)
    assert "ada" not in state.access.grants
