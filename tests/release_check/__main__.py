"""Runs the parts that have not passed, and prints the results of all.

Named parts also run if they have passed at another commit. The exit code is 0 only if every part
has passed, including those that were not named.
"""

import argparse
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.harness.sources import ROOT
from tests.release_check.history import AlreadyRunning, History, Result
from tests.release_check.parts import Part, list_parts
from tests.release_check.report import print_report
from tests.release_check.runner import read_revision, run_part


def main(checkout: Path, parts: Sequence[Part], arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="PART", help="such as long-3, or long")
    parser.add_argument("--again", action="store_true", help="also run parts that have passed")
    parser.add_argument("--table", action="store_true", help="only print the results")
    options = parser.parse_args(arguments)

    named_parts = []
    for name in options.names:
        matches = [part for part in parts if part.has_name(name)]
        if not matches:
            choices = ", ".join(part.name for part in parts)
            parser.error(f"there is no part {name!r}; choose from: {choices}")
        named_parts += matches

    if not options.table:
        try:
            for part in named_parts or parts:
                _run_if_due(checkout, part, is_named=bool(named_parts), is_forced=options.again)
        except KeyboardInterrupt:
            print_report(checkout, parts)
            return 128 + signal.SIGINT
    return 0 if print_report(checkout, parts) else 1


def _run_if_due(checkout: Path, part: Part, *, is_named: bool, is_forced: bool) -> None:
    history = History(checkout, part)
    try:
        with history.lock() as lock_fd:
            if is_forced or _is_due(checkout, history, is_named=is_named):
                run_part(checkout, part, lock_fd)
    except AlreadyRunning:
        print(f"{part.name}: another process is running it", flush=True)


def _is_due(checkout: Path, history: History, *, is_named: bool) -> bool:
    last_run = history.read_last()
    if last_run is None or last_run.result is not Result.PASSED:
        return True
    return is_named and last_run.revision != read_revision(checkout)


if __name__ == "__main__":
    sys.exit(main(ROOT, list_parts(), sys.argv[1:]))
