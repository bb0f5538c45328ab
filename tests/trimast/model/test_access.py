"""Levels, and what they allow."""

import pytest

from trimast.model.access import (
    GRANTED_ROLES_MAX,
    Extent,
    Grant,
    Level,
    Verb,
    validate_granted_roles,
)
from trimast.model.accounts import FIRST_LOGIN_UID, is_login_account
from trimast.model.framework import ROLE_CHARS_MAX, validate_role

TABLE = """
          viewer  developer  operator  admin
view      all     all        all       all
run       none    all        all       all
logs      none    own        all       all
exec      none    own        all       all
control   none    own        all       all
operate   none    none       all       all
admin     none    none       none      all
"""


def test_the_levels_allow_exactly_this() -> None:
    header, *rows = TABLE.strip().splitlines()
    assert header.split() == [level.value for level in Level]
    assert [row.split()[0] for row in rows] == [verb.value for verb in Verb]
    for row in rows:
        verb, *extents = row.split()
        for level, extent in zip(Level, extents, strict=True):
            assert Grant(level).extent(Verb(verb)) is Extent[extent.upper()], (verb, level)


@pytest.mark.parametrize(
    ("role", "users", "error"),
    [
        ("team/a", ("web",), None),
        ("team/a", (), None),
        ("other", ("web",), "role 'other' is not among the allowed ones: team/*"),
        ("team/a", ("root",), "user 'root' is not allowed, only: web"),
        ("team/a", ("web", ""), "a task without a user is not allowed, only: web"),
    ],
)
def test_roles_and_users_can_be_limited(
    role: str, users: tuple[str, ...], error: str | None
) -> None:
    grant = Grant(Level.DEVELOPER, ("team/*",), ("web",))
    assert grant.validate_run(role, users) == error
    assert Grant(Level.DEVELOPER).validate_run(role, users) is None


def test_jobs_of_developers_do_not_come_before_others_unless_they_may() -> None:
    assert Grant(Level.DEVELOPER).validate_priority(0) is None
    assert Grant(Level.DEVELOPER, priority_max=10).validate_priority(10) is None
    assert Grant(Level.OPERATOR).validate_priority(100) is None
    why = Grant(Level.DEVELOPER, priority_max=10).validate_priority(11)
    assert why is not None
    assert why.startswith("priority: 11 exceeds the allowed maximum of 10; ")


@pytest.mark.parametrize(
    ("roles", "default"),
    [((), "*"), (("*",), "*"), (("team/*",), "team/ann"), (("e?g", "eng", "ops"), "eng")],
)
def test_the_default_role_is_one_that_the_client_may_use(
    roles: tuple[str, ...], default: str
) -> None:
    assert Grant(Level.DEVELOPER, roles, ("web",)).default_role("ann") == default


def test_the_number_and_length_of_granted_roles_are_limited() -> None:
    assert validate_granted_roles(["eng"] * GRANTED_ROLES_MAX) is None
    assert validate_granted_roles(["eng"] * (GRANTED_ROLES_MAX + 1)) is not None
    assert validate_granted_roles(["x" * ROLE_CHARS_MAX]) is None
    assert validate_granted_roles(["x" * (ROLE_CHARS_MAX + 1)]) is not None


@pytest.mark.parametrize("role", ["", "a b", "a\b", "a//b", "a/..", "a/*", "a/-b"])
def test_invalid_role_names_are_refused(role: str) -> None:
    assert validate_role(role) is not None


def test_system_accounts_are_not_for_people() -> None:
    assert is_login_account("ann", FIRST_LOGIN_UID)
    assert not is_login_account("daemon", FIRST_LOGIN_UID - 1)
    assert not is_login_account("nobody", 65_534)
