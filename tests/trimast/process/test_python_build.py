"""This build of Python has the system calls that we use. `make test-pythons` tries other builds."""

import importlib
import re
from pathlib import Path

from tests.harness.sources import name_of, sources

MODULES = ("errno", "fcntl", "mmap", "os", "resource", "select", "signal", "socket", "time")


def find_missing(path: Path) -> list[str]:
    code = re.sub(r"`.*?`|\"[^\"\n]*\"", "", path.read_text(encoding="utf-8"))
    return [
        f"{name_of(path)}: {module}.{name}"
        for module in MODULES
        if f"\nimport {module}\n" in code
        for name in re.findall(rf"(?<![\w.]){module}\.(\w+)", code)
        if not hasattr(importlib.import_module(module), name)
    ]


def test_no_module_uses_a_function_or_constant_that_this_python_lacks() -> None:
    assert [each for path in sources() for each in find_missing(path)] == []
