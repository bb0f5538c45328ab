"""The files that a terminal server or a relay writes for a task, which cannot see their errors."""

import os
from collections.abc import Iterable
from contextlib import suppress

from trimast.process.durable_files import write_all


class OutputFile:
    """A file that remembers a failed write, so that the task keeps running on a full disk.

    Args:
        allows_gaps: Whether to keep writing after a failure, as a log should.

    Attributes:
        has_failed: Whether some output is missing from it.
    """

    def __init__(self, descriptor: int, name: str, *, allows_gaps: bool = True) -> None:
        self._descriptor = descriptor
        self._name = name
        self._allows_gaps = allows_gaps
        self._unreported = ""
        self.has_failed = False

    def write(self, data: bytes) -> None:
        try:
            if self._allows_gaps or not self.has_failed:
                write_all(self._descriptor, data)
        except OSError as error:
            if not self.has_failed:
                self.has_failed = True
                self._unreported = f"the output file {self._name} is incomplete: {error.strerror}"
        self.report()

    def report(self) -> None:
        """Write the first error to the task's stderr, once there is room for it."""
        if self._unreported:
            with suppress(OSError):
                write_all(2, os.fsencode(f"trimast: {self._unreported}\n"))
                self._unreported = ""


def check_outputs(code: int, outputs: Iterable[OutputFile]) -> int:
    """Return a task's exit code, or 1 instead of a success whose output is incomplete."""
    failed = [output for output in outputs if output.has_failed]
    for output in failed:
        output.report()
    return 1 if code == 0 and failed else code
