"""A certificate has exactly one identity, or none."""

import pytest

from trimast.model.identity import Identity, IdentityKind, identity_from_uris, is_name


@pytest.mark.parametrize("kind", list(IdentityKind))
def test_an_identity_is_read_as_it_is_written(kind: IdentityKind) -> None:
    identity = Identity("blue-1.x", kind, "m_1")
    assert str(identity) == f"trimast://blue-1.x/{kind}/m_1"
    assert identity_from_uris(["https://else.where/", str(identity)]) == identity


@pytest.mark.parametrize(
    "uris",
    [
        [],
        ["https://blue/master/m1"],
        ["trimast://blue"],
        ["trimast://blue/master"],
        ["trimast://blue/master/"],
        ["trimast:///master/m1"],
        ["trimast://blue/master/m1/"],
        ["trimast://blue/master/m1/m2"],
        ["trimast://blue/master/m1?x"],
        ["trimast://blue/master/m1\n"],
        ["trimast://blue/master/m1\0"],
        ["trimast://blue/master/../m1"],
        ["trimast://blue/Master/m1"],
        ["TRIMAST://blue/master/m1"],
        ["trimast://blue/ruler/m1"],
        ["trimast://user@blue/master/m1"],
        ["trimast://blue/master/" + "m" * 65],
        ["trimast://blue/master/m1", "trimast://blue/master/m2"],
        ["trimast://blue/master/m1", "trimast://blue/master/m1"],
        ["trimast://blue/master/m1", "Trimast://blue/agent/a1"],
    ],
)
def test_other_names_are_no_identity(uris: list[str]) -> None:
    assert identity_from_uris(uris) is None


def test_a_name_is_one_part_of_an_identity() -> None:
    assert is_name("blue-1.x")
    assert not is_name("blue/master")
