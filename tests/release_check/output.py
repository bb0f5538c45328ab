"""Reads from the output of a suite what its exit code does not tell.

The output is the only channel that all suites have: some run pytest as another user, with another
Python, or in a virtual machine.
"""

import re
from collections import Counter
from dataclasses import dataclass
from typing import Final

_PYTEST_SUMMARY: Final = re.compile(r"^(=+ )?(?P<counts>\d+ \w+(, \d+ [\w ]+)*) in [\d.]+s")
_SKIP: Final = re.compile(r"^SKIPPED\b|^make.*Error \d+ \(ignored\)")
"""Like pytest, our programs and the Makefile print SKIPPED if they leave something out."""
_STRAY_MESSAGES: Final = (
    "Error in sys.excepthook",
    "Exception ignored",
    "Exception in callback",
    "Exception in thread",
    "Fatal Python error",
    "ResourceWarning",
    "Task was destroyed",
    "Traceback (most recent call last)",
    "Unclosed client session",
    "Unclosed connector",
    "never awaited",
    "never retrieved",
)


@dataclass(frozen=True, slots=True)
class Findings:
    """The numbers of tests in all runs of pytest, and the distinct lines that need attention."""

    passed: int = 0
    failed: int = 0
    skipped: int = 0
    skip_reasons: tuple[str, ...] = ()
    stray_messages: tuple[str, ...] = ()


def parse_output(output: str) -> Findings:
    lines = output.splitlines()
    counts: Counter[str] = Counter()
    for line in lines:
        if summary := _PYTEST_SUMMARY.match(line):
            for count, outcome in re.findall(r"(\d+) (\w+)", summary["counts"]):
                counts[outcome] += int(count)
    distinct_lines = dict.fromkeys(lines)
    return Findings(
        passed=counts["passed"],
        failed=counts["failed"] + counts["error"] + counts["errors"],
        skipped=counts["skipped"] + counts["xfailed"],
        skip_reasons=tuple(filter(_SKIP.match, distinct_lines)),
        stray_messages=tuple(filter(_is_stray, distinct_lines)),
    )


def _is_stray(line: str) -> bool:
    return any(message in line for message in _STRAY_MESSAGES)
