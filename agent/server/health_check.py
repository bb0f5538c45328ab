"""Runs the site's own health check, whose failure closes the machine to new tasks."""

import asyncio
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import structlog

from trimast.agent.core.events import HealthChanged

log = structlog.get_logger()

INTERVAL_S: Final = 10
TIMEOUT_S: Final = 60
OUTPUT_CHARS_MAX: Final = 170
"""The masters keep 200 characters, including the exit code."""
PENDING: Final = "its first health check has not finished"
_READ_BYTES: Final = 4_096


class HealthCheck:
    """A shell command that runs as the agent's user.

    Args:
        command: The command, or "" for none.
        on_change: Called when the check begins to fail, passes again, or has other output.

    Attributes:
        error: Why the machine is closed, or "". It is closed until the first check has passed.
    """

    def __init__(self, command: str, on_change: Callable[[HealthChanged], None]) -> None:
        self._command = command
        self._on_change = on_change
        self.error = PENDING if command else ""

    async def keep_checking(self) -> None:
        while self._command:
            try:
                await self._check()
            except OSError as error:
                self._record(f"its health check cannot start: {error.strerror}")
            await asyncio.sleep(INTERVAL_S)

    async def _check(self) -> None:
        """Run the command once, and record its result. Raises OSError."""
        process = await asyncio.create_subprocess_shell(
            self._command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            start_new_session=True,
        )
        assert process.stdout is not None
        output = b""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                while data := await process.stdout.read(_READ_BYTES):
                    output = (output + data)[-_READ_BYTES:]
                exit_code = await process.wait()
            self._record(_describe(f"exit code {exit_code}", output) if exit_code else "")
        except TimeoutError:
            self._record(_describe(f"timed out after {TIMEOUT_S} s", output))
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
        # A process that waits for a dead mount may survive the signal. Checks must not pile up.
        while await process.stdout.read(_READ_BYTES):
            pass
        await process.wait()

    def _record(self, error: str) -> None:
        if error == self.error:
            return
        self.error = error
        self._on_change(HealthChanged(error))
        if error:
            log.error("health_check_failed", reason=error)
        else:
            log.info("health_check_passed")


def _describe(ending: str, output: bytes) -> str:
    """Return how a check has ended, with the end of its output in one line."""
    line = " ".join(output.decode(errors="replace").split())
    if not line:
        return ending
    return f"{line[-OUTPUT_CHARS_MAX:]} ({ending})"
