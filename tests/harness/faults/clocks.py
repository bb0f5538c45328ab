"""Gives each machine of a test a wall clock of its own, which the test can set.

Only processes that are started `with clocks.of(…)` use it. Their monotonic clocks stay right, as on
a machine whose wall clock is set.
"""

import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

needs_clocks = pytest.mark.skipif(
    shutil.which("cc") is None,
    reason="there is no C compiler (Debian: gcc and libc6-dev), and no other way to set a clock",
)


class Clocks:
    """The wall clocks of the machines of a test.

    Args:
        directory: The directory for the files that hold the offsets of the clocks.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._library = directory / "wrong_clock.so"
        source = Path(__file__).with_name("wrong_clock.c")
        command = ["cc", "-O1", "-shared", "-fPIC", "-o", str(self._library), str(source)]
        subprocess.run(command, check=True)

    def set(self, machine: str, ahead_s: int) -> None:
        """Set the offset of a machine's clock. Running processes see the change at once."""
        with self._file(machine).open("r+b" if self._file(machine).exists() else "xb") as file:
            file.write(struct.pack("q", ahead_s))

    def environment(self, machine: str) -> dict[str, str]:
        """Return the variables that give a process the clock of a machine, once that is set."""
        return {"LD_PRELOAD": str(self._library), "WRONG_CLOCK": str(self._file(machine))}

    @contextmanager
    def of(self, machine: str) -> Iterator[None]:
        """Give this machine's clock to the processes that are started within the context."""
        if not self._file(machine).exists():
            self.set(machine, 0)
        chosen = self.environment(machine)
        os.environ.update(chosen)
        try:
            yield
        finally:
            for name in chosen:
                del os.environ[name]

    def _file(self, machine: str) -> Path:
        return self._directory / f"clock-of-{machine}"
