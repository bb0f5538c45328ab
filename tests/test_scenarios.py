"""The guarantees, faults, scenarios and rights in the documentation name existing tests."""

import re
from pathlib import Path

import pytest

from tests.simulation.cluster.lasting_faults import TRUE_STATES
from tests.simulation.raft.lasting_faults import LASTING_FAULTS
from tests.simulation.raft.profiles import PROFILES
from trimast.model.access import Level

TESTS = Path(__file__).parent
FAULTS = "Faults and their tests"
SCENARIOS = "Recovery scenarios of Mesos"


def read_section(file: str, heading: str) -> str:
    page = (TESTS.parent / "docs" / file).read_text(encoding="utf-8")
    return page.partition(f"## {heading}\n")[2].partition("\n## ")[0]


def read_rows(heading: str) -> dict[int, str]:
    """Return the numbered rows of the table in this section."""
    section = read_section("development/testing.md", heading)
    return {int(number): row for number, row in re.findall(r"(?m)^\| (\d+) \|(.*)", section)}


def test_the_tables_are_complete() -> None:
    assert list(read_rows(FAULTS)) == list(range(1, 39))
    assert list(read_rows(SCENARIOS)) == [20, *range(33, 58)]


@pytest.mark.parametrize("heading", [FAULTS, SCENARIOS])
def test_each_row_names_existing_tests(heading: str) -> None:
    for row in read_rows(heading).values():
        assert_names_existing_tests(row)


def test_each_right_names_existing_tests() -> None:
    lines = read_section("reference/security.md", "Who can do what to whom").splitlines()
    _header, *rows = (line.strip("| ").split(" | ") for line in lines if line.startswith("| "))
    assert {row[0] for row in rows} >= {"anonymous", *Level, "an agent", "the account trimast"}
    for row in rows:
        assert_names_existing_tests(row[-1])


def test_each_guarantee_names_its_faults_limits_and_existing_tests() -> None:
    page = (TESTS.parent / "docs" / "explanations" / "guarantees.md").read_text(encoding="utf-8")
    _introduction, *guarantees = page.split("\n### ")
    assert guarantees
    for guarantee in guarantees:
        labels = re.findall(r"(?m)^- \*\*(.+?):\*\*", guarantee)
        assert labels == ["Holds under", "Limits", "Tests"], guarantee
        assert_names_existing_tests(guarantee.partition("**Tests:**")[2])


def assert_names_existing_tests(text: str) -> None:
    simulated = {*PROFILES, *LASTING_FAULTS, *(fault.__name__ for fault in TRUE_STATES)}
    references = set(re.findall(r"`([^`]+)`", text))
    assert references, f"no test is named in: {text}"
    for reference in references - simulated:
        path, _, name = reference.removeprefix("tests/").partition("::")
        source = (TESTS / path).read_text(encoding="utf-8")
        assert not name or f"def {name}(" in source, reference
