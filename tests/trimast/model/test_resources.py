"""Resources are exact, normalised, and never negative."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.random_resources import _names, amounts
from trimast.model.resources import NOTHING, Resources, milli_text, total_of, total_scalars

scalars = st.builds(Resources.of, st.dictionaries(_names, st.integers(0, 5_000), max_size=3))


def ports(*spans: tuple[int, int]) -> Resources:
    return Resources.of(ranges={"ports": spans})


def test_equal_amounts_are_equal_values() -> None:
    assert ports((5, 9), (1, 4)) == ports((1, 9)) == ports((1, 6), (3, 9))
    assert Resources.of({"cpus": 0}, {"ports": []}, {"zones": []}) == NOTHING


def test_removing_ports_from_a_range_leaves_two_ranges() -> None:
    assert ports((1, 10)) - ports((4, 5)) == ports((1, 3), (6, 10))


def test_subtracting_too_much_fails() -> None:
    with pytest.raises(AssertionError):
        Resources.of({"cpus": 1}) - Resources.of({"cpus": 2})
    with pytest.raises(AssertionError):
        ports((1, 3)) - ports((3, 4))


def test_amounts_are_formatted_without_trailing_zeros() -> None:
    amount = Resources.of({"cpus": 1_500, "mem": 64_000}, {"ports": [(1, 2)]}, {"zones": "ab"})
    assert str(amount) == "cpus:1.5;mem:64;ports:[1-2];zones:{a,b}"
    assert [milli_text(milli) for milli in (1, 10, 1_000, 1_250)] == ["0.001", "0.01", "1", "1.25"]


@given(amounts, scalars)
def test_addition_can_be_reversed(amount: Resources, more: Resources) -> None:
    assert (amount + more).covers(more)
    assert (amount + more) - more == amount


@given(amounts)
def test_resources_contain_themselves(amount: Resources) -> None:
    assert amount.covers(amount)
    assert amount - amount == NOTHING
    assert amount.covers(NOTHING)


@given(st.lists(scalars, max_size=5))
def test_the_order_of_a_sum_does_not_matter(parts: list[Resources]) -> None:
    assert total_of(parts) == total_of(reversed(parts))


def test_what_two_amounts_have_in_common_is_in_both() -> None:
    one = Resources.of({"cpus": 8, "gpus": 1}, {"ports": [(1, 9), (20, 30)]}, {"disks": ["a", "b"]})
    other = Resources.of({"cpus": 2, "mem": 5}, {"ports": [(5, 25)]}, {"disks": ["b", "c"]})
    common = Resources.of({"cpus": 2}, {"ports": [(5, 9), (20, 25)]}, {"disks": ["b"]})
    assert one.common(other) == common == other.common(one)
    assert one.common(one) == one


@given(st.lists(amounts))
def test_scalars_have_the_same_sum_alone(parts: list[Resources]) -> None:
    assert total_scalars(parts).scalars == total_of(parts).scalars


@pytest.mark.parametrize(("wanted", "is_covered"), [("a", True), ("ab", True), ("ac", False)])
def test_a_set_covers_its_subsets(wanted: str, is_covered: bool) -> None:
    zones = Resources.of(sets={"zones": "ab"})
    assert zones.covers(Resources.of(sets={"zones": wanted})) is is_covered


def test_sets_are_added_and_subtracted_by_item() -> None:
    first = Resources.of(sets={"zones": "a"})
    second = Resources.of(sets={"zones": "b"})
    both = Resources.of(sets={"zones": "ab"})
    assert first + second == both
    assert total_of([first, second]) == both
    assert both - first == second
    assert both.amounts == NOTHING


@pytest.mark.parametrize("unique", [ports((1, 2)), Resources.of(sets={"zones": "a"})])
def test_a_request_for_ranges_or_items_fits_only_once(unique: Resources) -> None:
    free = Resources.of({"cpus": 8}) + unique
    assert free.times_covered(Resources.of({"cpus": 1}) + unique, 5) == 1


def test_an_amount_cannot_be_negative() -> None:
    with pytest.raises(AssertionError):
        Resources.of({"cpus": -1})
