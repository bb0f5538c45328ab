"""ARCHITECTURE.md names only code that exists, and maps every directory."""

import re
from pathlib import Path
from pkgutil import resolve_name
from typing import Final

from tests.harness.sources import list_repository_files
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


def list_mapped_directories() -> set[str]:
    """Return the directories at the start of the lines of the source tree."""
    tree = PAGE.partition("## Source tree")[2].split("```")[1]
    directories: set[str] = set()
    parent = ""
    for indent, names in re.findall(r"(?m)^(  )?((?:[\w-]+/(?: |$))+)", tree):
        if indent:
            directories.update(parent + name for name in names.split())
        else:
            parent = names.strip()
            directories.add(parent)
    return directories


def test_the_source_tree_has_exactly_the_directories_of_the_first_two_levels() -> None:
    parents = {parent for path in list_repository_files() for parent in path.parents}
    names = {f"{path.relative_to(ROOT)}/" for path in parents if ROOT in path.parents}
    expected = {name for name in names if name.count("/") <= 2 and not name.startswith(".")}
    assert list_mapped_directories() == expected
