"""The machine of the users, whose command line is upgraded after the cluster."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final
from urllib.request import ProxyHandler, build_opener

from tests.harness.conditions import eventually
from tests.harness.machines.cluster import ADMIN
from tests.harness.machines.host import run
from tests.harness.machines.machine import COMMAND_TIMEOUT_S

PROXY_URL: Final = "http://127.0.0.1:5080"


class Workstation:
    """A working directory with a `trimast` command, and with separate logins for each user.

    Attributes:
        path: The value of `PATH` that finds this command.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._program = directory / "bin" / "trimast"
        self._program.parent.mkdir(parents=True)
        self.path = f"{self._program.parent}:{os.environ['PATH']}"

    def install(self, checkout: Path) -> None:
        """Make `trimast` run the code of a checkout."""
        command = f'PYTHONPATH={checkout} exec {sys.executable} -P -m trimast.cli "$@"'
        self._program.write_text(f"#!/bin/sh\n{command}\n")
        self._program.chmod(0o755)

    def run(self, user: str, script: str) -> str:
        """Return the standard output of a bash script, which must succeed."""
        limit = ("timeout", "--verbose", str(COMMAND_TIMEOUT_S))
        return run(*limit, *self._command(user, script), cwd=self.directory)

    def status(self) -> Any:
        # Mixed versions count as a problem, so the exit code is 1.
        return json.loads(self.run(ADMIN, "trimast status --json || true"))

    @contextmanager
    def proxy(self, user: str) -> Iterator[None]:
        """Serve the API at `PROXY_URL`, with the certificate of the user."""
        log = self.directory / "proxy.log"
        log.write_text("")
        with subprocess.Popen(self._command(user, f"exec trimast proxy &> {log}")) as process:
            try:
                assert eventually(lambda: PROXY_URL in log.read_text()), log.read_text()
                yield
            finally:
                process.terminate()

    def get(self, path: str) -> Any:
        """Return a document of the API. `proxy` must be running."""
        with build_opener(ProxyHandler({})).open(f"{PROXY_URL}{path}", timeout=60) as body:
            return json.load(body)

    def _command(self, user: str, script: str) -> list[str]:
        home = self.directory / user
        variables = (f"PATH={self.path}", f"HOME={home}", f"TRIMAST_CLUSTERS={home}/logins")
        return ["env", *variables, "bash", "-o", "pipefail", "-ec", script]
