"""Prints the last result of every part, as a Markdown table."""

from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Final

from tests.release_check.history import History, Result, Run
from tests.release_check.parts import Part
from tests.release_check.runner import read_revision

_COLUMNS: Final = ("part", "result", "commit", "duration", "passed", "failed", "skipped", "runs")
_REASONS_MAX: Final = 5


def print_report(checkout: Path, parts: Sequence[Part]) -> bool:
    """Return whether every part has passed."""
    rows = []
    notes = []
    passed_runs = []
    for part in parts:
        history = History(checkout, part)
        run = history.read_last()
        if run is None:
            rows.append({"part": part.name, "result": "not run"})
            continue
        rows.append(_make_row(part, run))
        if run.result is Result.PASSED:
            passed_runs.append(run)
            continue
        notes.append(f"{part.name}: see {history.log_path(run).relative_to(checkout)}")
        reasons = (*run.findings.stray_messages, *run.findings.skip_reasons)
        notes += [f"    {reason}" for reason in reasons[:_REASONS_MAX]]

    _print_table(rows)
    print("", *notes, sep="\n")
    head = read_revision(checkout)
    current = sum(run.revision == head for run in passed_runs)
    print(f"{len(passed_runs)} of {len(parts)} parts have passed, {current} of them at {head}.")
    return len(passed_runs) == len(parts)


def _make_row(part: Part, run: Run) -> dict[str, str]:
    row = {
        "part": part.name,
        "result": run.result.value,
        "commit": str(run.revision),
        "runs": str(run.number),
    }
    if run.result is not Result.UNFINISHED:
        row["duration"] = str(timedelta(seconds=run.duration_s))
    findings = run.findings
    # Some suites are programs without pytest.
    if findings.passed or findings.failed or findings.skipped:
        row["passed"] = str(findings.passed)
        row["failed"] = str(findings.failed)
        row["skipped"] = str(findings.skipped)
    return row


def _print_table(rows: Sequence[dict[str, str]]) -> None:
    header = {column: column for column in _COLUMNS}
    widths = {column: max(len(row.get(column, "")) for row in (header, *rows)) for column in header}
    rule = {column: "-" * width for column, width in widths.items()}
    for row in (header, rule, *rows):
        cells = [row.get(column, "").ljust(width) for column, width in widths.items()]
        print(f"| {' | '.join(cells)} |")
