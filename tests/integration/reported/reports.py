"""The frame of reports: a user with a cluster, and what is seen and expected."""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up

RESOURCES: Final = "cpus:4;mem:4096;gpus:2"


@dataclass(frozen=True, slots=True)
class Seen:
    """The observed and the expected behavior.

    Attributes:
        seen, expected: they are equal if the report is settled.
    """

    seen: object
    expected: object


@dataclass(frozen=True, slots=True)
class Report:
    """A reported problem and the function that reproduces it.

    Attributes:
        agents: how many the cluster has.
        is_slow: takes many minutes, so no test runs it.
    """

    number: int
    show: Callable[[User], Seen]
    agents: int
    is_slow: bool


REPORTS: Final[dict[int, Report]] = {}


def report(
    number: int, *, agents: int = 1, is_slow: bool = False
) -> Callable[[Callable[[User], Seen]], Callable[[User], Seen]]:
    def add(show: Callable[[User], Seen]) -> Callable[[User], Seen]:
        REPORTS[number] = Report(number, show, agents, is_slow)
        return show

    return add


@dataclass(frozen=True, slots=True)
class User:
    """Someone who types commands, and looks at what they print."""

    cluster: ClusterFile

    def trimast(self, *arguments: str) -> str:
        """What the command prints, to both streams."""
        done = subprocess.run(self.command(*arguments), capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    def command(self, *arguments: str) -> list[str]:
        """How this user would start `trimast`."""
        command = [sys.executable, "-m", "trimast.cli", *arguments]
        place = command.index("--") if "--" in command else len(command)
        command[place:place] = ["--dir", str(self.cluster.directory)]
        return command

    def job(self, name: str) -> dict[str, Any]:
        """The fields of `trimast job show`; {} if there is no such job."""
        shown = self.trimast("job", "show", name, "--json")
        return json.loads(shown) if shown.startswith("{") else {}

    def state(self, name: str) -> str:
        return str(self.job(name).get("job", {}).get("state"))

    def tasks(self, name: str) -> list[str]:
        """Tasks of a job that run, on agents that are reachable."""
        instances = self.job(name).get("instances", ())
        return [each["task_id"] for each in instances if each["state"] == "running"]

    def wait(self, is_so: Callable[[], bool], timeout_s: float = 30) -> bool:
        """Whether it became so in time."""
        end_s = time.monotonic() + timeout_s
        while not (found := is_so()) and time.monotonic() < end_s:
            time.sleep(0.2)
        return found


def shown(reported: Report, directory: Path) -> Seen:
    """Show one report on a cluster of its own."""
    up = bring_up(directory, masters=1, agents=reported.agents, resources=RESOURCES)
    cluster = asyncio.run(up)
    try:
        return reported.show(User(cluster))
    finally:
        bring_down(directory, grace_s=2)
