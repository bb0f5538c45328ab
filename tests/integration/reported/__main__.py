"""Shows on real clusters what users have reported, and what is seen now.

`python -m tests.integration.reported` shows all numbers, and `... reported 4 14` these two.
"""

import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.integration.reported import REPORTS, shown


def main(numbers: Sequence[str]) -> int:
    """Returns the exit code: 1 if something is not as expected."""
    wrong = 0
    for number in [int(each) for each in numbers] or sorted(REPORTS):
        reported = REPORTS[number]
        with tempfile.TemporaryDirectory() as directory:
            found = shown(reported, Path(directory) / "cluster")
        is_right = found.seen == found.expected
        wrong += not is_right
        what = reported.show.__name__.replace("_", " ")
        print(f"{number:>3} {'ok   ' if is_right else 'WRONG'} {what}", flush=True)
        print(f"          seen: {found.seen}\n      expected: {found.expected}", flush=True)
    return int(wrong > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
