"""Starts simulating processes and reads their figures."""

import asyncio
import json
import os
import sys
from collections.abc import Callable, Mapping
from typing import Any, Final, Self

_STOP_WITHIN_S: Final = 10.0
_LINE_BYTES_MAX: Final = 1024 * 1024


class SimulatorExited(Exception):
    """A simulator process exited unexpectedly. Its error is on stderr."""


class Simulator:
    """Runs `python -m tests.bench.scale.MODULE` during `async with`.

    Args:
        environment: additional variables.

    Attributes:
        figures: the newest published figures; empty before the first.
    """

    def __init__(
        self, module: str, *arguments: str, environment: Mapping[str, str] | None = None
    ) -> None:
        self._environment = {**os.environ, **(environment or {})}
        self._command = [sys.executable, "-m", f"tests.bench.scale.{module}", *arguments]
        self.figures: dict[str, Any] = {}
        self._process: asyncio.subprocess.Process | None = None
        self._reading: asyncio.Task[None] | None = None
        self._changed = asyncio.Event()

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    async def until(self, reached: Callable[[dict[str, Any]], bool], timeout_s: float) -> bool:
        """Wait for figures that fulfil `reached`. False after the time limit."""
        try:
            async with asyncio.timeout(timeout_s):
                while not (self.figures and reached(self.figures)):
                    self.fail_if_exited()
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            return False
        return True

    def tell(self, **command: object) -> None:
        """Send a command, without waiting for its effect."""
        assert self._process is not None
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps(command).encode() + b"\n")

    def fail_if_exited(self) -> None:
        """Raise SimulatorExited if the process has exited."""
        assert self._reading is not None
        if self._reading.done():
            raise SimulatorExited(" ".join(self._command))

    async def __aenter__(self) -> Self:
        self._process = await asyncio.create_subprocess_exec(
            *self._command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=_LINE_BYTES_MAX,
            env=self._environment,
        )
        self._reading = asyncio.create_task(self._read(self._process))
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._process is not None
        assert self._process.stdin is not None
        assert self._reading is not None
        self._process.stdin.close()
        try:
            await asyncio.wait_for(self._process.wait(), _STOP_WITHIN_S)
        except TimeoutError:
            self._process.kill()
            await self._process.wait()
        await self._reading

    async def _read(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        async for line in process.stdout:
            self.figures = json.loads(line)
            self._changed.set()
        self._changed.set()
