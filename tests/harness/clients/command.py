"""Runs the `trimast` command as a process or in a thread, and returns output and exit code."""

import asyncio
import json
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from click.testing import CliRunner

from trimast.cli.__main__ import main
from trimast.process.modules import child_environment

ROOT = Path(__file__).parents[3]
LIMIT_S = 60.0


@dataclass(frozen=True, slots=True)
class CommandResult:
    code: int
    out: str
    err: str

    @property
    def document(self) -> Any:
        return json.loads(self.out)


async def trimast(*arguments: str, **variables: str) -> CommandResult:
    """Run the command, and return its output and exit code.

    Args:
        variables: Added to an environment without settings of Trimast.
    """
    settings = _list_settings()
    kept = {name: text for name, text in os.environ.items() if name not in settings}
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        *("-P", "-m", "trimast.cli", *arguments),
        env=child_environment(kept) | variables,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(LIMIT_S):
            out, err = await process.communicate()
    finally:
        if process.returncode is None:  # A remaining process would make the next test fail.
            process.kill()
            await process.communicate()
    assert process.returncode is not None
    return CommandResult(process.returncode, out.decode(), err.decode())


async def invoke(*arguments: str, **variables: str) -> CommandResult:
    """Like `trimast`, but in a thread, which saves the start of a process.

    Only one command can run at a time, and it can neither handle signals nor replace its process.
    """
    return await asyncio.to_thread(call_main, arguments, variables)


def _list_settings() -> set[str]:
    """Return the variables to withhold. TRIMAST_CLUSTERS keeps tests away from real logins."""
    return {name for name in os.environ if name.startswith("TRIMAST_")} - {"TRIMAST_CLUSTERS"}


def call_main(
    arguments: Sequence[str], variables: dict[str, str], stdin: str = ""
) -> CommandResult:
    """Run the command in this thread. All threads see its environment and streams meanwhile."""
    settings = _list_settings()
    code = 0
    with (
        patch.object(sys, "argv", ["trimast", *arguments]),
        # `main` sets GRPC_VERBOSITY, and the runner restores only the variables that it is given.
        CliRunner(env=dict.fromkeys([*settings, "GRPC_VERBOSITY"])).isolation(
            input=stdin, env=variables
        ) as streams,
    ):
        try:
            main()
        except SystemExit as error:
            code = int(error.code or 0)
        sys.stdout.flush()
        sys.stderr.flush()
        out, err, _ = streams
        return CommandResult(code, out.getvalue().decode(), err.getvalue().decode())
