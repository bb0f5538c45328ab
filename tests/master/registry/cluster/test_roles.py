"""Operators set up roles: all changes of a command, or none."""

import pytest

from tests.harness.registry.story import Story
from trimast.master.registry.cluster.roles import RoleChange, SetRoles, change_from_fields
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.master.registry.records import RoleRecord
from trimast.model.refusal import Refused
from trimast.model.resource_syntax import NO_QUANTITIES, Quantities, Quantity


def cpus(milli: int) -> Quantities:
    return Quantities((Quantity("cpus", milli),))


def change(story: Story, *changes: RoleChange) -> Outcome:
    return story.decide(SetRoles(changes))


def test_a_change_leaves_other_settings_as_they_are() -> None:
    story = Story()
    assert change(story, RoleChange("eng", weight_milli=2_000)) is APPLIED
    assert change(story, RoleChange("eng", limit=cpus(0))) is APPLIED
    assert story.state.roles == {"eng": RoleRecord("eng", 2_000, cpus(0))}


def test_a_role_with_defaults_is_forgotten() -> None:
    story = Story()
    change(story, RoleChange("eng", weight_milli=2_000, limit=cpus(5)))
    change(story, RoleChange("eng", weight_milli=1_000, limit=NO_QUANTITIES))
    assert not story.state.roles


def test_a_guarantee_above_the_limit_of_a_role_above_changes_nothing() -> None:
    story = Story()
    change(story, RoleChange("eng", limit=cpus(3_000)))
    outcome = change(story, RoleChange("ops", 5_000), RoleChange("eng/ml", guarantee=cpus(4_000)))
    assert isinstance(outcome, Refused)
    assert outcome.detail == (
        "the guarantee of eng/ml (cpus:4) is more than the limit of eng (cpus:3)"
    )
    assert [*story.state.roles] == ["eng"]


def test_settings_are_read_from_text() -> None:
    given = {"weight": "2.5", "limit": "cpus:5", "guarantee": "none", "force": True}
    change = RoleChange("eng/ml", 2_500, cpus(5_000), NO_QUANTITIES)
    assert change_from_fields("eng/ml", given) == SetRoles((change,), is_forced=True)


@pytest.mark.parametrize(
    ("name", "given", "fault"),
    [
        ("a b", {"weight": 1}, "the name of the role, 'a b', must not be empty or contain white"),
        ("x" * 256, {"weight": 1}, "has more than 255 characters"),
        ("eng", {"weight": 0}, "weight: must be more than 0, not 0"),
        ("eng", {"weight": "-1"}, "weight: it must be between 0 and"),
        ("eng", {"weight": "two"}, "weight: it is not a number: 'two'"),
        ("eng", {"limit": "mem:8XB"}, "limit: mem is not a number with or without MB, GB or TB"),
        ("eng", {"limits": "cpus:1"}, "unknown field 'limits'; did you mean 'limit'"),
        ("eng", {"force": True}, "there is nothing to change"),
    ],
)
def test_invalid_settings_are_refused_by_name(
    name: str, given: dict[str, object], fault: str
) -> None:
    with pytest.raises(ValueError, match=fault):
        change_from_fields(name, given)
