"""Turns an ordinary wheel into an editable installation, by subtracting the working tree from it.

The wheel shows where the backend takes each package from and what it generates, so no backend's
settings are read. See docs/decisions/0137-the-project-is-the-working-tree.md.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from importlib import resources
from pathlib import Path
from typing import Final

from trimast.jobs.environments.wheels import Member, Wheel, read_members, rewrite_wheel

ModuleOrigins = Mapping[tuple[str, bytes], Path]
"""The path of each Python file in the project, by the name and the contents of its copy."""
_TOP: Final = Path()


def mark_modules(copy: Path, location: Path) -> ModuleOrigins:
    """Add a comment to Python files in a copy that could not be told apart in its wheel.

    Args:
        location: The path of the original, relative to the project.
    """
    texts = {file: file.read_bytes() for file in sorted(copy.rglob("*.py")) if file.is_file()}
    counts = Counter((file.name, text) for file, text in texts.items())
    origins = {}
    for file, text in texts.items():
        origin = location / file.relative_to(copy)
        marked = text
        if not text or counts[file.name, text] > 1:
            marked += f"\n# {str(origin)!a}\n".encode()
            mode = file.stat().st_mode
            file.unlink()  # It may be read-only, or a link to the original.
            file.write_bytes(marked)
            file.chmod(mode)
        origins[file.name, marked] = origin
    return origins


class EditableInstallation:
    """The parts of a wheel. Paths are relative to the project, or to the top of the wheel.

    Args:
        sent: The absolute paths of the package's files that are uploaded with the project.

    Attributes:
        import_paths: The directories for PYTHONPATH.
        homes: The directory of the project for each directory of the wheel that has one.
        generated: The files that the sandbox needs beside the source, such as compiled modules.
        installed: The files that have no place in the project, such as scripts.
        wheel: The metadata and `installed`. An edit of a module does not change it.
    """

    def __init__(
        self, built: Wheel, origins: ModuleOrigins, project: Path, sent: Iterable[Path]
    ) -> None:
        self.import_paths: list[Path] = []
        self.homes: dict[Path, Path] = {}
        self.generated: dict[Path, Member] = {}
        self.installed: dict[Path, Member] = {}
        self._renamed: dict[Path, Path] = {}
        members = read_members(built)
        metadata = {path: members[path] for path in members if path.parts[0] == ".dist-info"}
        sources = {
            path: origins[path.name, member.data]
            for path, member in members.items()
            if (path.name, member.data) in origins and path.parts[0] not in (".data", ".dist-info")
        }
        # Parents come first, and a package is where its __init__.py is.
        for path in sorted(sources, key=lambda path: (path.parent, path.name != "__init__.py")):
            self._add_home(path.parent, sources[path].parent)
        uploaded = set(sent)
        for path in members.keys() - metadata.keys():
            member = members[path]
            place = self._find_place(path)
            if path in sources and (path.parent == _TOP or place == sources[path]):
                continue
            if place is None:
                self.installed[path] = member
            elif project / place not in uploaded or (project / place).read_bytes() != member.data:
                self.generated[place] = member
        self.wheel = rewrite_wheel(metadata | self.installed | self._write_finder(built.name))

    def _add_home(self, package: Path, directory: Path) -> None:
        if package in self.homes:
            return
        expected = self._find_place(package)
        root = _remove_suffix(directory, package)
        if expected is None and root is not None:
            if root not in self.import_paths:
                self.import_paths.append(root)
        elif expected != directory:
            self._renamed[package] = directory
        if package != _TOP:
            self.homes[package] = directory

    def _find_place(self, path: Path) -> Path | None:
        """Return the path in the project for one in the wheel, or None if it is in no package."""
        for package in path.parents:
            if package in self.homes:
                return self.homes[package] / path.relative_to(package)
        # Extension modules find their libraries by relative paths, and must replace old builds.
        if path.parts and path.parts[0].endswith((".so", ".libs")) and self.import_paths:
            return self.import_paths[0] / path
        return None

    def _write_finder(self, distribution: str) -> dict[Path, Member]:
        """Return the files with which Python finds the packages that are on no import path."""
        if not self._renamed:
            return {}
        module = f"_trimast_finder_{distribution.replace('-', '_')}"
        directories = {".".join(name.parts): str(home) for name, home in self._renamed.items()}
        code = resources.files(__package__).joinpath("package_finder.py").read_bytes()
        hook = f"import {module}; {module}.install({directories!a})\n"
        files = {Path(f"{module}.py"): Member(code), Path(f"{module}.pth"): Member(hook.encode())}
        for package in self._renamed:
            if package.parent != _TOP and self._find_place(package) is None:
                files[package.parent / module] = Member(b"")  # This creates its namespace package.
        return files


def _remove_suffix(path: Path, suffix: Path) -> Path | None:
    return next((root for root in (path, *path.parents) if root / suffix == path), None)
