"""Finds the modules that the code of a job imports, without running or parsing that code.

The user's Python may have a newer syntax, and a parser would be too slow for a whole project.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path

from trimast.jobs.environments.declarations import read_text
from trimast.jobs.packs import Entry
from trimast.jobs.project_files import IMPLICIT_ENTRIES_MAX, ProjectWalk


def list_imports(code: str) -> Iterator[str]:
    """Yield the dotted names in the imports of Python code, or of a notebook."""
    for line in code.replace(";", "\n").replace("\\n", "\n").splitlines():
        if "import " not in line:
            continue
        statement = line.partition("#")[0].removeprefix("try:").strip(' \t"')
        keyword, _, rest = statement.partition(" ")
        if keyword == "from":
            yield rest.strip().partition(" ")[0]
        elif keyword == "import":
            yield from (name.strip().partition(" ")[0] for name in rest.split(","))


def list_files(directory: Path, exclude: Sequence[str] = ()) -> list[Path]:
    """Return the files that a directory would send as a project."""
    walk = islice(ProjectWalk(directory, exclude, skips_unreadable=True), IMPLICIT_ENTRIES_MAX)
    entries = [found for found in walk if isinstance(found, Entry)]
    return [Path(entry.path) for entry in entries if not entry.is_directory]


def read_imports(files: Iterable[Path]) -> list[str]:
    code = (file for file in files if file.suffix in (".py", ".ipynb"))
    return [name for file in code for name in list_imports(read_text(file))]


def follow_imports(directory: Path, names: Iterable[str]) -> list[Path]:
    """Return the paths of the modules that some imports load from a directory, transitively."""
    imported = list(names)
    tops = set[Path]()
    paths = []
    for name in imported:  # The list grows by the imports of each module that is found.
        top = _find_top(directory, name)
        if top is None or top in tops:
            continue
        tops.add(top)
        files = list_files(top) if top.is_dir() else [top]
        imported += read_imports(files)
        # Outside the current directory, single files would lose the path of their package.
        paths += files if top.is_relative_to(Path.cwd()) else [top]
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
