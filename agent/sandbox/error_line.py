"""Chooses the line of a task's output that describes its failure.

Failures are grouped by this line, so it must differ between causes. That is usually true of the
last line, but many programs print a stack trace or a footer after the error.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

_FOOTER_LINES_MAX: Final = 12
"""An exception that is followed by more lines has probably been handled."""
_EXCEPTION_CHARS_MAX: Final = 120
"""The part of an exception that leaves room for the last line beside it."""
_RANK: Final = re.compile(r"^\[rank[0-9]{1,9}\]: ")
_TORCHRUN_SUMMARY: Final = "torch.distributed.elastic.multiprocessing.errors.ChildFailedError"
_FOOTERS: Final = (
    "Set the environment variable HYDRA_FULL_ERROR=1",
    "note: run with `RUST_BACKTRACE=",
    "Node.js v",
    "Execution halted",  # R
    "Calls: ",  # R
    "Stacktrace:",  # Julia
    "in expression starting at ",  # Julia
    "trimast: srun: task ",
    "trimast: cannot exchange the changed files ",
)
_FRAME: Final = re.compile(r" {1,16}(at |from |@ |\[[0-9]{1,9}\] |\.\.\. [0-9]{1,9} more)")
"""Matches the stack frames that Java, JavaScript, Ruby and Julia print below an error."""


def choose_error_line(output: Sequence[str]) -> str:
    """Return the last line that is neither a stack frame nor a known footer, or "" without output.

    If that line closely follows an exception, either of them may be the cause of the failure.
    The result then has both, as in `ValueError: bad rate ... see the log`.

    Args:
        output: The last lines, none of which is blank.
    """
    lines = [_RANK.sub("", line) for line in output]
    if not lines:
        return ""
    while len(lines) > 1 and (lines[-1].startswith(_FOOTERS) or _FRAME.match(lines[-1])):
        lines.pop()
    last_line = lines[-1].strip()
    positions = list(_find_exceptions(lines))
    if not positions:
        return last_line
    exception = lines[positions[-1]]
    if exception.startswith(_TORCHRUN_SUMMARY):
        # torchrun's own traceback follows that of the process that has failed.
        if len(positions) > 1:
            return lines[positions[-2]]
        return exception
    footer = lines[positions[-1] + 1 :]
    if not footer or len(footer) > _FOOTER_LINES_MAX:
        return last_line
    return f"{exception[:_EXCEPTION_CHARS_MAX]} ... {last_line}"


def _find_exceptions(lines: Sequence[str]) -> Iterator[int]:
    """Yield the positions of the lines that end a Python traceback, or begin a panic of Go."""
    is_in_traceback = False
    for position, line in enumerate(lines):
        if line.startswith('  File "'):
            is_in_traceback = True
        elif line.startswith("panic: ") or (is_in_traceback and not line.startswith(" ")):
            is_in_traceback = False
            yield position


def is_permission_error(line: str) -> bool:
    """Return whether the error line of a task quotes EACCES or EPERM."""
    lowered = line.lower()
    return "permission denied" in lowered or "not permitted" in lowered
