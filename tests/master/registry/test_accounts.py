"""The masters assign each user a uid, once all of them support that."""

from trimast.link.access import access_rules_from_proto, access_rules_to_proto
from trimast.master.registry.access.auth import GrantAccess, MapAccount, RevokeIdentity
from trimast.master.registry.command import Commit
from trimast.master.registry.outcome import APPLIED
from trimast.master.registry.state import RegistryState
from trimast.model.access import Grant, Level
from trimast.model.accounts import UnixAccount, choose_uid
from trimast.model.identity import IdentityKind
from trimast.model.refusal import Refused

COMMIT = Commit(1, 0, "")


def add_user(state: RegistryState, user: str) -> None:
    GrantAccess(user, Grant(Level.DEVELOPER)).apply(state, COMMIT)


def test_uids_outlast_a_revocation() -> None:
    state = RegistryState()
    add_user(state, "ann")
    add_user(state, "bob")
    RevokeIdentity(IdentityKind.USER, "ann").apply(state, COMMIT)
    sent = access_rules_from_proto(access_rules_to_proto(state.access.rules))
    assert sent.accounts == tuple(UnixAccount(user, choose_uid(user)) for user in ("ann", "bob"))


def test_two_users_share_neither_a_uid_nor_an_account() -> None:
    state = RegistryState()
    state.access.accounts["ann"] = UnixAccount("ann", choose_uid("bob"), "smith")
    add_user(state, "bob")
    assert isinstance(MapAccount("bob", "smith").apply(state, COMMIT), Refused)
    assert state.access.accounts["bob"] == UnixAccount("bob", choose_uid("bob") + 1)


def test_a_user_can_be_mapped_to_a_free_account_repeatedly() -> None:
    state = RegistryState()
    add_user(state, "ann")
    add_user(state, "bob")
    for _ in range(2):
        assert MapAccount("bob", "smith").apply(state, COMMIT) == APPLIED
