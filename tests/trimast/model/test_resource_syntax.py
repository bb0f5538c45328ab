"""Resources are formatted as text and parsed."""

import pytest
from hypothesis import given

from tests.harness.random_resources import amounts
from trimast.model.resource_syntax import quantities_from_text, resources_from_text
from trimast.model.resources import Resources


@given(amounts)
def test_formatted_resources_can_be_parsed(amount: Resources) -> None:
    text = str(amount)
    assert resources_from_text("" if text == "nothing" else text) == amount


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("cpus", "has no name or no amount"),
        ("cpus:", "has no name or no amount"),
        (":1", "has no name or no amount"),
        ("cpus:1;cpus:2", "named twice"),
        ("cpus:-1", "between 0 and"),
        ("cpus:nan", "between 0 and"),
        ("cpus:1e308", "between 0 and"),
        ("cpus:x", "is not a number"),
        ("cpus:1GB", "is not a number: '1GB'"),
        ("mem:1XB", "is not a number with or without MB, GB or TB: '1XB'"),
        ("ports:[5-3]", "must not end before it begins"),
        ("ports:[5", "does not end with ]"),
        ("ports:[a-b]", "must look like 31000-32000"),
    ],
)
def test_invalid_text_is_refused_with_the_reason(text: str, fault: str) -> None:
    with pytest.raises(ValueError, match=fault):
        resources_from_text(text)


def test_memory_and_disk_space_may_have_units() -> None:
    amount = resources_from_text("mem:1.5GB;disk:2 TiB")
    assert amount == Resources.of({"mem": 1_536_000, "disk": 2 * 1024 * 1024 * 1000})


def test_an_amount_of_0_is_not_the_same_as_none() -> None:
    assert str(quantities_from_text("mem:8GB;cpus:0")) == "cpus:0;mem:8192"
    assert str(quantities_from_text("none")) == "none"
    for text, fault in (("", "or none"), ("ports:[1-2]", "not a number"), ("a:1;a:1", "twice")):
        with pytest.raises(ValueError, match=fault):
            quantities_from_text(text)
