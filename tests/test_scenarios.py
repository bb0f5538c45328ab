"""The tables of faults and of scenarios in `docs/testing.md` name existing tests."""

import re
from pathlib import Path

import pytest

from tests.simulation.cluster.lasting_faults import TRUE_STATES
from tests.simulation.raft.lasting_faults import LASTING_FAULTS
from tests.simulation.raft.profiles import PROFILES

TESTS = Path(__file__).parent
FAULTS = "Faults and their tests"
SCENARIOS = "Recovery scenarios of Mesos"


def read_rows(heading: str) -> dict[int, str]:
    """Return the numbered rows of the table in this section."""
    page = (TESTS.parent / "docs" / "testing.md").read_text(encoding="utf-8")
    section = page.partition(f"## {heading}\n")[2].partition("\n## ")[0]
    return {int(number): row for number, row in re.findall(r"(?m)^\| (\d+) \|(.*)", section)}


def test_the_tables_are_complete() -> None:
    assert list(read_rows(FAULTS)) == list(range(1, 39))
    assert list(read_rows(SCENARIOS)) == [20, *range(33, 58)]


@pytest.mark.parametrize("heading", [FAULTS, SCENARIOS])
def test_each_row_names_existing_tests(heading: str) -> None:
    simulated = {*PROFILES, *LASTING_FAULTS, *(fault.__name__ for fault in TRUE_STATES)}
    for number, row in read_rows(heading).items():
        references = set(re.findall(r"`([^`]+)`", row))
        assert references, f"row {number} names no test"
        for reference in references - simulated:
            path, _, name = reference.removeprefix("tests/").partition("::")
            source = (TESTS / path).read_text(encoding="utf-8")
            assert not name or f"def {name}(" in source, f"row {number}: {reference}"
