"""A user's machine, from which the cases use a cluster through each interface."""

import json
import os
import subprocess
import sys
import time
from enum import StrEnum
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.bench.build_cluster import USER, BuildCluster
from trimast.process.package_index import index_variables

_NUMBERS: Final = count()
_TIMED_PROGRAM: Final = """
import sys, time
from trimast.jobs import Job, list_jobs, map, submit, submit_all
began_s = time.time()
{code}
print("\\n", began_s, time.time())
"""


class Interface(StrEnum):
    CLI = "cli"
    PYTHON = "python"
    HTTP = "http"


class Timing(NamedTuple):
    """The Unix times around a step, and what it has printed."""

    began_s: float
    ended_s: float
    output: str

    @property
    def took_s(self) -> float:
        return self.ended_s - self.began_s


class Station:
    """The directories and the login of the user of one cluster.

    Nothing is deleted before the end: for minutes afterwards, ext4 would create files slowly.
    """

    def __init__(self, cluster: BuildCluster, user: str = USER) -> None:
        self.cluster = cluster
        self._logins = cluster.joined.directory / "users" / user
        self._home = cluster.joined.directory / "home" / user
        self._home.mkdir(parents=True, exist_ok=True)
        self.variables = {
            **os.environ,
            **index_variables(os.environ),
            **cluster.variables,
            "TRIMAST_CLUSTERS": str(self._logins),
            "PYTHONDONTWRITEBYTECODE": "",
            "UV_PYTHON": sys.executable,
            "XDG_CACHE_HOME": str(self._home / "cache"),
        }
        self.empty = self.new_directory()

    def log_in_newcomer(self) -> Station:
        user = self.new_name()
        self.cluster.joined.log_in(user, "developer")
        return Station(self.cluster, user)

    def new_name(self) -> str:
        return f"n{next(_NUMBERS)}"

    def new_directory(self) -> Path:
        directory = self._home / self.new_name()
        directory.mkdir()
        return directory

    def run(self, *command: str | Path, directory: Path | None = None) -> Timing:
        """Run a program that must succeed, after the writes of earlier steps have settled."""
        subprocess.run(["sync", "--file-system", self._home], check=True)
        began_s = time.time()
        result = subprocess.run(
            command,
            cwd=directory or self.empty,
            env=self.variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
        )
        ended_s = time.time()
        assert result.returncode == 0, (command, result.stderr[-2000:], result.stdout[-2000:])
        return Timing(began_s, ended_s, result.stdout.decode(errors="replace"))

    def cli(self, *arguments: str | Path, directory: Path | None = None) -> Timing:
        return self.run(sys.executable, "-P", "-m", "trimast.cli", *arguments, directory=directory)

    def python(self, code: str, directory: Path | None = None) -> Timing:
        """Run statements in a new process. The time leaves out its start and its imports."""
        program = _TIMED_PROGRAM.format(code=code)
        printed = self.run(sys.executable, "-P", "-c", program, directory=directory).output
        output, _, times = printed.rstrip().rpartition("\n")
        began_s, ended_s = map(float, times.split())
        return Timing(began_s, ended_s, output)

    def http(self, path: str, *options: str | Path) -> Timing:
        """Send a request with curl, or several for a path with a range such as `[1-9]`."""
        login = self._logins / "prod"
        identity = ("--cacert", login / "ca.pem", "--cert", login / "cert.pem")
        address = self.cluster.joined.address(self.cluster.masters[0])
        url = f"https://{address}:5050{path}"
        curl = ("curl", "--silent", "--fail-with-body", "--location", "--noproxy", "*")
        return self.run(*curl, *identity, "--key", login / "key.pem", *options, url)

    def submit(
        self, interface: Interface, directory: Path | None = None, **fields: Any
    ) -> tuple[str, Timing]:
        """Submit a job, and wait for it. Return its name, and the times around both."""
        name = fields.setdefault("name", self.new_name())
        if interface is Interface.PYTHON:
            return name, self.python(f"submit(**{fields!r}).wait()", directory)
        if interface is Interface.CLI:
            command = fields.pop("command")
            options = _to_options(fields)
            return name, self.cli("submit", "--wait", *options, "--", *command, directory=directory)
        began_s = self.http("/v1/jobs", "--data", json.dumps(fields)).began_s
        while True:
            waited = self.http("/v1/job-states?wait_ms=60000", "--json", f'{{"names":["{name}"]}}')
            [row] = json.loads(waited.output)["jobs"]
            if row["ended_at_ms"] is not None:
                assert row["state"] == "done", row
                return name, Timing(began_s, waited.ended_s, "")

    def time_start(
        self, interface: Interface, directory: Path | None = None, **fields: Any
    ) -> float:
        """Return the seconds from a submission to the first line of its task."""
        name, timing = self.submit(interface, directory, command=["date", "+%s.%N"], **fields)
        return float(self.cli("logs", name).output) - timing.began_s


def _to_options(fields: dict[str, Any]) -> list[str]:
    options = []
    for field, value in fields.items():
        option = "--file" if field == "files" else f"--{field.replace('_', '-')}"
        values = value if isinstance(value, list) else [value]
        options += [option if each is True else f"{option}={each}" for each in values]
    return options
