"""A local cluster of any build, for benchmarks that use only its command line and its library."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.bench.commands import Commands
from tests.bench.spread import Median


@dataclass(frozen=True, slots=True)
class BuildCluster:
    checkout: str
    commands: Commands
    variables: dict[str, str]

    def run(self, program: str, *arguments: str) -> dict[str, float]:
        """Run Python source with the library of this build, and return the figures that it prints.

        They are a JSON object. Each list of samples in it is replaced by its median.
        """
        printed = subprocess.check_output(
            [sys.executable, "-P", "-c", program, *arguments],
            env={**os.environ, **self.variables, "PYTHONPATH": self.checkout},
        )
        figures = json.loads(printed).items()
        return {name: Median(each) if isinstance(each, list) else each for name, each in figures}


@contextmanager
def cluster_of(checkout: str, *options: str) -> Iterator[BuildCluster]:
    """Run three masters and three agents of a build, with further options of `trimast up`."""
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as name:
        variables = {"XDG_STATE_HOME": name, "TRIMAST_CLUSTERS": f"{name}/clusters"}
        commands = Commands(variables, Path(name) / "cache")
        commands.call(checkout, "up", "--masters", "3", "--agents", "3", *options)
        try:
            yield BuildCluster(checkout, commands, variables)
        finally:
            commands.call(checkout, "down")
