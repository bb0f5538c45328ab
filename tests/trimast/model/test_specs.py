"""The fields of a spec describe themselves for the documentation."""

import pytest

from trimast.model.jobs.spec import JobSpec
from trimast.model.jobs.spec_parts import CronSpec
from trimast.model.specs import Spec, doc, fields_of


@pytest.mark.parametrize(
    ("spec", "field", "text"),
    [
        (CronSpec, "schedule", "required"),
        (JobSpec, "env", "none"),
        (
            JobSpec,
            "lost_after",
            "`28s`; with `service`: `13s`; with `checkpoint`: `15m`; with `at_most_once`: `never`",
        ),
    ],
)
def test_a_default_is_described_in_words(spec: type[Spec], field: str, text: str) -> None:
    assert fields_of(spec)[field].describe_default() == text


def test_an_example_is_optional() -> None:
    assert doc("A number.").examples is None
    assert doc("A number.", example=0).examples == [0]
