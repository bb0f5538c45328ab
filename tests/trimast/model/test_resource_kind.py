import pytest
from hypothesis import given
from msgspec.structs import replace

from tests.harness.random_resources import kinds
from trimast.model.resource_kind import (
    Kind,
    VolumeName,
    kind_of,
    plain,
    rekeyed,
    reserved_part,
    visible_to,
    volumes_in,
    without_volumes,
)
from trimast.model.resources import Resources

FREE = Resources.of({"cpus": 2000, "disk": 1000}, {"ports": [(5, 9)]})
OF_DB = rekeyed(
    Resources.of({"cpus": 500, "disk": 300}, {"ports": [(10, 12)]}),
    lambda kind: replace(kind, role="db"),
)
VOLUME = Resources.of({Kind("disk", "db", volume=VolumeName("files", "data")).text: 200})
ALL = FREE + OF_DB + VOLUME


@given(kinds)
@pytest.mark.heavy
def test_the_name_of_a_resource_contains_its_reservation_and_volume(kind: Kind) -> None:
    assert kind_of(kind.text) == kind


@given(kinds, kinds)
def test_different_kinds_have_different_names(one: Kind, other: Kind) -> None:
    assert (one.text == other.text) == (one == other)


def test_kinds_are_shown_readably() -> None:
    assert str(OF_DB + VOLUME) == (
        "cpus(db):0.5;disk(db):0.3;disk(db)[files,data]:0.2;ports(db):[10-12]"
    )


def test_plain_amounts_include_reserved_ones() -> None:
    assert plain(ALL) == Resources.of({"cpus": 2500, "disk": 1500}, {"ports": [(5, 12)]})
    assert ALL.amounts == plain(ALL).amounts
    assert ALL - plain(ALL - FREE - OF_DB).amounts + VOLUME == FREE + OF_DB + VOLUME + VOLUME - (
        Resources.of({"disk": 200})
    )


def test_a_role_can_use_its_own_and_unreserved_resources() -> None:
    assert visible_to(ALL, "db") == ALL
    assert visible_to(ALL, "db/below") == ALL
    assert visible_to(ALL, "dbx") == FREE
    assert visible_to(ALL, "*") == FREE


def test_resources_can_be_split_by_kind() -> None:
    assert reserved_part(ALL) == OF_DB + VOLUME
    assert without_volumes(ALL) == FREE + OF_DB
    assert volumes_in(ALL) == [("db", VolumeName("files", "data"))]


def test_few_long_names_stay_in_memory() -> None:
    names = [Kind("cpus", "db", f"{number:2000}").text for number in range(100)]
    kinds = [kind_of(name) for name in names]
    assert kind_of(names[-1]) is kinds[-1]
    assert kind_of(names[0]) is not kinds[0]
