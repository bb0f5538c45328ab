"""Claims of any shape yield a name and groups, and only a verified address loses its domain."""

import pytest
from msgspec.structs import replace

from tests.harness.registry.access_commands import PROVIDER
from trimast.master.auth.claims import Claims, Person, read_person

ADDRESS = "eva@example.org"


def read(claim: str, *sources: Claims, domain: str = "example.org") -> Person:
    provider = replace(PROVIDER, name_claim=claim, domain=domain)
    return read_person(provider, [{"sub": "s1", **source} for source in sources], "")


@pytest.mark.parametrize(
    ("claim", "claims"),
    [
        ("email", {"email": ADDRESS, "email_verified": True}),
        ("email", {"email": "EVA@Example.ORG", "email_verified": "true"}),
        ("email", {"email": ADDRESS, "xms_edov": True}),
        ("login", {"login": "Eva@example.org", "email": ADDRESS, "email_verified": True}),
        ("upn", {"upn": ADDRESS}),
        ("eppn", {"eppn": [ADDRESS], "email": "eva@home.example", "email_verified": False}),
    ],
)
def test_a_verified_address_loses_its_domain(claim: str, claims: Claims) -> None:
    person = read(claim, claims)
    assert (person.name, person.name_error) == ("eva", None)


@pytest.mark.parametrize("claim", ["email", "upn"])
@pytest.mark.parametrize(
    "address",
    [
        *("eva@other.org", "eva@cs.example.org", "eva@notexample.org", "eva@example.org.other.org"),
        *("eva@example.org.", "eva@example.org\n", "eva@example-org", "eva@", "eva", ""),
        *("eva@other.org@example.org", "eva@example.org@other.org"),
        "eva@ex\N{CYRILLIC SMALL LETTER A}mple.org",
        "\N{KELVIN SIGN}im@example.org",
        [ADDRESS, "eva@other.org"],
    ],
)
def test_an_address_outside_the_domain_is_refused(claim: str, address: object) -> None:
    person = read(claim, {claim: address, "email_verified": True})
    assert person.name_error == f"is not an address in example.org (claim {claim})"


@pytest.mark.parametrize(
    ("claim", "sources"),
    [
        ("email", [{"email": ADDRESS}]),
        *(
            ("email", [{"email": ADDRESS, "email_verified": verdict}])
            for verdict in (False, "false", "", None, "yes", [True])
        ),
        ("email", [{"email": ADDRESS, "xms_edov": False}]),
        ("email", [{"email": ADDRESS, "email_verified": True, "xms_edov": False}]),
        ("email", [{"email": "eva@other.org", "email_verified": True}, {"email": ADDRESS}]),
        ("login", [{"login": ADDRESS}]),
        ("login", [{"login": ADDRESS, "email_verified": True}]),
        ("login", [{"login": ADDRESS, "email": "eva@other.org", "email_verified": True}]),
        ("upn", [{"upn": ADDRESS, "email": ADDRESS, "email_verified": False}]),
    ],
)
def test_an_unverified_address_is_refused(claim: str, sources: list[Claims]) -> None:
    assert "has verified" in str(read(claim, *sources).name_error)


def test_without_a_domain_only_a_plain_name_is_accepted() -> None:
    person = read("login", {"login": "Eva"}, domain="")
    assert (person.name, person.name_error) == ("Eva", None)
    assert "--domain" in str(read("login", {"login": ADDRESS}, domain="").name_error)


@pytest.mark.parametrize(
    ("claim", "claims", "groups"),
    [
        ("groups", {"groups": ["b", "/staff/a", "b", 7, None]}, ("/staff/a", "7", "b")),
        ("groups", {"groups": "cn=Vision Lab,ou=admins"}, ("cn=Vision Lab,ou=admins",)),
        ("groups", {"groups": {"a": {"id": 1}, "b": {}}}, ("a", "b")),
        ("groups", {"group": ["a"], "groups_old": ["b"]}, ()),
        ("realm_access.roles", {"realm_access": {"roles": ["a"]}}, ("a",)),
        ("realm_access.roles", {"realm_access": "a"}, ()),
        ("access.my.app.roles", {"access": {"my": {}, "my.app": {"roles": ["a"]}}}, ("a",)),
        ("https://example.org/groups", {"https://example.org/groups": ["a"]}, ("a",)),
        ("isMemberOf.name", {"isMemberOf": [{"name": "a"}, {"name": "b"}, {}]}, ("a", "b")),
    ],
)
def test_groups_are_read_in_each_shape(claim: str, claims: Claims, groups: tuple[str, ...]) -> None:
    provider = replace(PROVIDER, groups_claim=claim)
    assert read_person(provider, [{"sub": "s1", **claims}], "").groups == groups


def test_a_string_is_split_only_at_the_separator() -> None:
    provider = replace(PROVIDER, groups_separator=";")
    assert read_person(provider, [{"sub": "s1", "groups": "a b; c,d;"}], "").groups == (
        "a b",
        "c,d",
    )


def test_a_pointer_to_the_groups_is_an_error_unless_userinfo_has_them() -> None:
    pointer = {"_claim_names": {"groups": "src1"}}
    assert "more groups" in str(read("login", pointer).groups_error)
    assert read("login", pointer, {"groups": ["a"]}).groups_error is None
