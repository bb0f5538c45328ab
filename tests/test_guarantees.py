"""CI runs a test for each promise in docs/explanations/guarantees.md."""

import re
import subprocess
import sys
from collections.abc import Iterable

from tests.harness.sources import ROOT
from tests.tiers import CI_TIERS

_BEYOND_CI = """
### Only a long test checks this
- **Tests:** `trimast/jobs/test_cached_mounts.py::test_an_input_arrives_through_separate_rclone_mounts`
### Only the test bed checks this
- **Tests:** `machines/test_reboots.py::test_lost_results_are_reported_or_recomputed`
### Only a program checks this
- **Tests:** `upgrade/__main__.py`
### Nothing checks this
"""  # noqa: E501


def read_citations(page: str) -> dict[str, set[str]]:
    """Return the files and functions that each guarantee cites, as pytest names them."""
    citations = {}
    for guarantee in page.split("\n### ")[1:]:
        title = guarantee.partition("\n")[0]
        references = re.findall(r"`([^`]+)`", guarantee.partition("**Tests:**")[2])
        citations[title] = {f"tests/{reference}" for reference in references}
    return citations


def collect_for_ci(references: Iterable[str]) -> set[str]:
    """Return the files and functions that CI runs, within the files of these references."""
    cited_files = {reference.partition("::")[0] for reference in references}
    test_files = sorted(path for path in cited_files if "/test_" in path)
    options = [f"--tier={tier}" for tier in CI_TIERS]
    # A test that some machines skip does not count, since the machine of CI may be among them.
    options += ["-m", "not (skip or skipif or xfail)"]
    command = [sys.executable, "-m", "pytest", "--collect-only", "--quiet", *options, *test_files]
    listing = subprocess.check_output(command, cwd=ROOT, text=True)
    functions = set(re.findall(r"(?m)^tests/[\w/.]+::\w+", listing))
    return functions | {function.partition("::")[0] for function in functions}


def test_each_guarantee_has_a_test_in_ci() -> None:
    page = (ROOT / "docs" / "explanations" / "guarantees.md").read_text(encoding="utf-8")
    assert read_citations(page)
    # The invented guarantees show that a gap is noticed.
    citations = read_citations(page + _BEYOND_CI)
    in_ci = collect_for_ci(set.union(*citations.values()))
    unchecked = [title for title, tests in citations.items() if tests.isdisjoint(in_ci)]
    assert unchecked == list(read_citations(_BEYOND_CI))
