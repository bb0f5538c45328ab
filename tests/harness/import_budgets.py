"""Budgets for the modules that a process imports, since each of them delays its start.

The count consists of our modules and the other modules that ours import by name. What those import
in turn does not count, so the result is the same for all versions of Python and of the libraries.
"""

import json
import subprocess
import sys
import tempfile
from typing import Final

from tests.harness.sources import ROOT

MODULES_MAX: Final = {
    "--help": 18,
    "cancel": 148,
    "job wait": 148,
    "jobs": 92,
    "run": 168,
    "submit": 168,
    "task": 191,
    "agent": 620,
    "master": 960,
}
"""The budget of each command and server: about 3 % more than it has needed."""

_PROLOGUE: Final = """
import atexit, builtins, json, sys

def record_import(name, importer=None, *arguments, **options):
    if importer and importer.get("__name__", "").startswith("trimast."):
        named.add(name)
    return real_import(name, importer, *arguments, **options)

def write_report(path=sys.argv.pop(1)):
    own = {name for name in sys.modules if name.startswith("trimast.")}
    with open(path, "w") as file:
        json.dump([sorted(named | own), sorted(sys.modules)], file)

named, real_import, builtins.__import__ = set(), builtins.__import__, record_import
atexit.register(write_report)
"""


def check_import_budget(name: str, program: str, *arguments: str) -> set[str]:
    """Run Python source in a new process, and return all modules that it has loaded.

    Raises:
        AssertionError: The program has failed, or has exceeded the budget with this name.
    """
    with tempfile.NamedTemporaryFile() as report:
        command = [sys.executable, "-c", _PROLOGUE + program, report.name, *arguments]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        counted, loaded = json.load(report)
    assert len(counted) <= MODULES_MAX[name], (
        f"`trimast {name}` imports {len(counted)} modules, and its budget is {MODULES_MAX[name]}. "
        "In a client, use `lazy import` for the new ones; `python -X importtime` shows who "
        "imports what. If every start needs them, compare the builds with tests.bench.commands or "
        f"tests.bench.start_up, and raise the budget in {__file__}.\n{' '.join(counted)}"
    )
    return set(loaded)
