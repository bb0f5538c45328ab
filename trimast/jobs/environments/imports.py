"""Finds the modules that the code of a job imports, without running or parsing that code.

The user's Python may have a newer syntax, and a parser would be too slow for a whole project.
"""

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from io import FileIO
from itertools import islice
from pathlib import Path

from trimast.jobs.project_files import IMPLICIT_ENTRIES_MAX, ProjectWalk, walk_project
from trimast.jobs.upload_archives import LocalFile


def list_imports(code: str) -> Iterator[str]:
    """Yield the dotted names in the imports of Python code, or of a notebook."""
    for line in _find_lines(code.replace(";", "\n").replace("\\n", "\n"), "import "):
        statement = line.partition("#")[0].removeprefix("try:").strip(' \t"')
        keyword, _, rest = statement.partition(" ")
        if keyword == "from":
            yield rest.strip().partition(" ")[0]
        elif keyword == "import":
            yield from (name.strip().partition(" ")[0] for name in rest.split(","))


def _find_lines(text: str, word: str) -> Iterator[str]:
    """Yield the lines with a word. They are few, so splitting all would take much longer."""
    position = text.find(word)
    while position >= 0:
        end = text.find("\n", position)
        end = len(text) if end < 0 else end
        yield from text[text.rfind("\n", 0, position) + 1 : end].splitlines()
        position = text.find(word, end)


def list_project_files(project: Path, exclude: Sequence[str], *, is_implicit: bool) -> list[str]:
    """Return the files of a job's project, from the walk that also selects them if possible."""
    with suppress(OSError):  # The selection reports that.
        selection, is_complete = walk_project(project.resolve(), exclude, is_implicit=is_implicit)
        if is_complete:
            return [entry.path for entry in selection.entries]
    return list_files(project, exclude)


def list_files(directory: Path, exclude: Sequence[str] = ()) -> list[str]:
    """Return the files that a directory would send as a project."""
    walk = islice(ProjectWalk(directory, exclude, skips_unreadable=True), IMPLICIT_ENTRIES_MAX)
    entries = [found for found in walk if isinstance(found, LocalFile)]
    return [entry.path for entry in entries if not entry.is_directory]


def read_imports(files: Iterable[str]) -> list[str]:
    code = (file for file in files if file.endswith((".py", ".ipynb")))
    return [name for file in code for name in list_imports(_read_code(file))]


def _read_code(path: str) -> str:
    """Return the text of a file that has an import, and otherwise ""."""
    if not os.path.isfile(path):
        return ""
    with suppress(OSError), FileIO(path) as file:
        data = file.readall()
        if b"import " in data:
            return data.decode("utf-8-sig", errors="replace")
    return ""


def follow_imports(directory: Path, names: Iterable[str]) -> list[Path]:
    """Return the paths of the modules that some imports load from a directory, transitively."""
    imported = list(names)
    tops = set[Path]()
    paths: list[Path] = []
    for name in imported:  # The list grows by the imports of each module that is found.
        top = _find_top(directory, name)
        if top is None or top in tops:
            continue
        tops.add(top)
        files = list_files(top) if top.is_dir() else [str(top)]
        imported += read_imports(files)
        # Outside the current directory, single files would lose the path of their package.
        paths += map(Path, files) if top.is_relative_to(Path.cwd()) else [top]
    return [path for path in paths if path.exists()]


def _find_top(directory: Path, name: str) -> Path | None:
    """Return the top-level module or package of a name. A directory of data is no package."""
    parts = name.split(".")
    if not all(part.isidentifier() for part in parts):
        return None
    top = directory / parts[0]
    if top.with_suffix(".py").is_file() and not (top / "__init__.py").is_file():
        return top.with_suffix(".py")
    path = directory.joinpath(*parts)
    if path.with_suffix(".py").is_file() or any(path.glob("*.py")):
        return top
    return None
