"""ARCHITECTURE.md names only code that exists."""

import re
from pathlib import Path
from pkgutil import resolve_name
from typing import Final

from trimast.master.registry.command import Command

ROOT: Final = Path(__file__).parent.parent
PAGE: Final = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")


def is_in_file(name: str, path: str) -> bool:
    """Return whether a file defines this function or method, or imports this command."""
    if name.islower():
        return f"def {name}(" in (ROOT / path).read_text(encoding="utf-8")
    module = "trimast." + path.removesuffix(".py").replace("/", ".")
    try:
        definition = resolve_name(f"{module}:{name}")
    except AttributeError:
        return False
    is_command = isinstance(definition, type) and issubclass(definition, Command)
    return is_command or definition.__module__ == module


def test_each_name_in_the_tour_is_in_the_file_that_is_linked_before_it() -> None:
    tour = PAGE.split("\n## ")[1]
    _introduction, *parts = re.split(r"\]\((\S+\.py)\)", tour)
    assert parts
    for path, description in zip(parts[::2], parts[1::2], strict=True):
        names = re.findall(r"`(.+?)`", description)
        assert names, path
        assert [name for name in names if not is_in_file(name, path)] == [], path
