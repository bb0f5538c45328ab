"""Imports packages from directories that have other names, which PYTHONPATH cannot express.

A copy of this file runs in environments, with any version of Python and without Trimast.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location


class PackageFinder:
    """Finds packages in the directories that a mapping has for their names."""

    def __init__(self, sandbox: str, directories: dict[str, str]) -> None:
        self._sandbox = sandbox
        self._directories = directories

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self._directories:
            return None
        directory = os.path.normpath(os.path.join(self._sandbox, self._directories[name]))
        file = os.path.join(directory, "__init__.py")
        if os.path.exists(file):
            return spec_from_file_location(name, file)
        namespace = ModuleSpec(name, None)
        namespace.submodule_search_locations = [directory]
        return namespace


def install(directories: dict[str, str]) -> None:
    """Make packages importable from directories of the sandbox, if this process is a task."""
    if "MESOS_SANDBOX" in os.environ:
        sys.meta_path.insert(0, PackageFinder(os.environ["MESOS_SANDBOX"], directories))
