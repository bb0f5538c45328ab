"""Resolves the requirements of a job to pins and wheels. uv chooses the versions."""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from importlib import metadata
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from packaging.markers import Marker
from packaging.requirements import InvalidRequirement, Requirement

from trimast.jobs.description import BadDescription
from trimast.jobs.environments.contents import Contents, applies_here
from trimast.jobs.environments.credentials import redact
from trimast.jobs.environments.declarations import (
    CURRENT,
    LOCK,
    PIPFILE,
    PYLOCK,
    PYPROJECT,
    REQUIREMENTS,
    SETUP_SCRIPT,
    TOOL_LOCKS,
    CannotDescribe,
    ConflictingUrls,
    DependencySelection,
    Unsatisfiable,
    find_lock,
    find_project_file,
    is_lock,
    parse_toml,
    read_inline_metadata,
    read_text,
    read_toml,
)
from trimast.jobs.environments.inputs import OWN_PYTHON, Request
from trimast.jobs.environments.installed import InstalledPackages
from trimast.jobs.environments.local_packages import LocalPackages
from trimast.jobs.environments.locks.reader import read_lock
from trimast.jobs.environments.locks.releases import RecordedReleases
from trimast.jobs.environments.locks.unsupported import check_supported, find_required_tool
from trimast.jobs.environments.origins import PackageOrigins, pin_from_lock
from trimast.jobs.environments.python_versions import AGENT_MINOR, intersect, list_lower_bounds
from trimast.jobs.environments.uv_commands import Uv
from trimast.jobs.environments.wheels import read_metadata, write_wheel

_PACKAGE_SUFFIXES: Final = (".whl", ".tar.gz", ".zip")
_FILE_SUFFIXES: Final = (".txt", ".in", ".toml", ".lock", ".yml", *_PACKAGE_SUFFIXES)
_INCLUDE_OPTIONS: Final = ("-r", "-c", "--requirement", "--constraint")
_MINOR_VERSION: Final = re.compile(r"(?m)^(?:c?python[-@]?)?(3\.[0-9]{1,2})")
_INTERPRETER_ABI: Final = re.compile(r"-cp3[0-9]{1,2}-cp3([0-9]{1,2})-")


def resolve(request: Request) -> Contents:
    """Return the contents of an environment.

    Raises:
        BadDescription: The requirements are invalid or conflict, or see `CannotDescribe`.
    """
    try:
        return _Resolution(request).run()
    except BadDescription:
        raise
    except (OSError, ValueError) as error:  # The errors of `packaging` quote the invalid text.
        raise CannotDescribe(redact(str(error))) from None


class _Resolution:
    """Collects the locked sources, and then lets uv resolve the others around them."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._contents = Contents(python=intersect([request.python]))
        self._uv = Uv(is_optional=request.is_optional)
        self._local_packages = LocalPackages(request, self._contents, self._uv)
        self._origins = PackageOrigins(request, self._contents, self._uv)
        self._unresolved_files: list[Path] = []
        self._unresolved_lines: list[str] = []
        self._options: list[str] = []
        self._releases = RecordedReleases()
        self._has_project = False
        self._directory = Path.cwd()
        """The directory in which uv finds its settings, and from which relative paths start."""

    @cached_property
    def _installed(self) -> InstalledPackages:
        return InstalledPackages(self._contents, self._local_packages)

    def run(self) -> Contents:
        contents = self._contents
        for entry in self._request.requirements:
            self._add_entry(entry)
        if self._request.selection != DependencySelection() and not self._has_project:
            raise BadDescription(
                "extras and groups need a project; name its lock file or pyproject.toml with"
                " --requirements, or omit them"
            )
        may_conflict = len(self._request.requirements) > 1 and bool(contents.pins)
        if self._unresolved_files or self._unresolved_lines or may_conflict:
            self._compile()
        if self._request.needs:
            self._installed.add_for_workers(self._request.needs)
        # The modules that call an engine import Trimast, and workers import those modules.
        if self._request.needs or contents.needs_trimast:
            self._installed.add_trimast()
        self._origins.deliver(self._directory)
        for wheel in contents.wheels.values():
            if abi := _INTERPRETER_ABI.search(wheel.filename):
                self._require_python(f"3.{abi[1]}")
        if "trimast" in contents.wheels or not contents.python:
            self._require_python(f">=3.{AGENT_MINOR}")
        return contents

    def _add_entry(self, entry: str) -> None:
        if entry == CURRENT:
            self._require_python(OWN_PYTHON)
            self._installed.add_all()
            return
        path = Path(os.path.abspath(os.path.expanduser(entry)))
        self._contents.depend_on("presence", path)
        # As for pip, a bare name means a package even if a directory has that name.
        is_directory = os.path.isdir(path) and ("/" in entry or entry.startswith("."))
        if not (is_directory or os.path.isfile(path)):
            _check_requirement(entry)
            self._unresolved_lines.append(entry)
        elif is_directory or entry.endswith(_PACKAGE_SUFFIXES):
            self._unresolved_lines.append(path.as_uri())
        else:
            self._add_file(path)

    def _add_file(self, path: Path) -> None:
        check_supported(path)
        directory = path.parent
        if is_lock(path):
            self._add_project(directory, path)
        elif path.name in (PYPROJECT, SETUP_SCRIPT):
            self._contents.depend_on("presence", *(parent / LOCK for parent in directory.parents))
            self._contents.depend_on("presence", *map(path.with_name, (*TOOL_LOCKS, PYLOCK)))
            self._add_project(directory, find_lock(directory))
        elif path.suffix == ".py" or read_inline_metadata(path) is not None:
            self._add_script(path)
        else:
            self._add_requirements_file(path)
            project = self._request.project
            if path.name == REQUIREMENTS and project and directory.is_relative_to(project):
                self._contents.depend_on("text", directory / PYPROJECT, directory / SETUP_SCRIPT)
                if find_project_file(directory):
                    self._add_project(directory, None)

    def _add_project(self, directory: Path, lock: Path | None) -> None:
        pyproject = directory / PYPROJECT
        self._contents.depend_on("text", pyproject, directory / "uv.toml")
        self._directory = directory
        self._has_project = True
        table = read_toml(pyproject).get("project", {})
        self._require_python(table.get("requires-python", ""))
        if lock is None:
            self._apply_version_file(directory)
            self._add_unlocked(directory)
        else:
            self._apply_version_file(directory, lock.parent)
            self._add_lock(lock, directory)
        self._local_packages.add(directory, may_be_application=True)

    def _add_unlocked(self, directory: Path) -> None:
        selection = self._request.selection
        has_requirements_file = directory / REQUIREMENTS in self._unresolved_files
        if tool := find_required_tool(directory):
            if has_requirements_file and selection == DependencySelection():
                return  # That file is the tool's export.
            raise CannotDescribe(f"only {tool} can resolve {directory}; run: {tool} lock")
        groups = list(selection.groups)
        if selection.has_default_groups and not has_requirements_file:
            groups += _list_default_groups(directory)
        self._unresolved_files.append(find_project_file(directory) or directory / PYPROJECT)
        self._options += [f"--extra={extra}" for extra in selection.extras]
        self._options += [f"--group={directory / PYPROJECT}:{group}" for group in groups]

    def _add_lock(self, lock: Path, project: Path) -> None:
        locked = read_lock(lock, project, self._request.selection, self._contents, self._uv)
        python = locked.get("requires-python", "")
        if lock.stem == PIPFILE and self._request.python:
            python = ""  # It is only a default, which `pipenv sync --python` overrides too.
        try:
            self._require_python(python)
        except BadDescription:
            raise CannotDescribe(
                f"{lock} is for Python {python}, but the job needs"
                f" {self._contents.python or '3.8 or later'}; lock again with that version, or"
                " change --python-version or .python-version"
            ) from None
        if len(self._request.requirements) > 1:
            self._releases.add_lock(lock)
        self._add_pylock(locked, project)

    def _add_script(self, script: Path) -> None:
        lock = script.with_name(f"{script.name}.lock")
        self._contents.depend_on("inline_metadata", script)
        self._contents.depend_on("text", lock)
        text = read_inline_metadata(script)
        if text is None:
            raise BadDescription(
                f"requirements: {script} has no inline metadata; add it with: uv add --script"
                f" {script.name} PACKAGE"
            )
        self._require_python(str(parse_toml(text, script).get("requires-python", "")))
        self._directory = script.parent
        self._unresolved_files.append(script)
        if lock.is_file():
            self._add_pylock(self._uv.export(script.parent, "--script", str(script)), script.parent)

    def _add_requirements_file(self, path: Path) -> None:
        self._unresolved_files.append(path)
        self._apply_version_file(path.parent)
        if path.parent == self._request.project:
            self._directory = path.parent
        files = [path]
        for file in files:  # The list grows by the files that are included.
            self._contents.depend_on("text", file)
            self._releases.add_requirements_file(file)
            files += sorted(_list_included(file).difference(files))

    def _apply_version_file(self, *directories: Path) -> None:
        """Use the minor version in the first .python-version, unless the job has its own."""
        if self._request.python:
            return
        for directory in directories:
            path = directory / ".python-version"
            self._contents.depend_on("text", path)
            if version := _MINOR_VERSION.search(read_text(path)):
                self._require_python(version[1])
                return

    def _require_python(self, request: str) -> None:
        self._contents.python = intersect([self._contents.python, request])

    def _compile(self) -> None:
        """Add a resolution of all sources, in which the pins so far keep their versions."""
        contents = self._contents
        contents.is_locked = False
        contents.depend_on("index settings", self._directory)
        with TemporaryDirectory(prefix="trimast-") as temporary:
            lines = Path(temporary, "requirements.in")
            text = self._origins.format_for_resolver(self._directory, Path(temporary))
            text += "\n".join(self._unresolved_lines)
            lines.write_text(text, encoding="utf-8")
            arguments = [*self._options, *map(str, self._unresolved_files)]
            if constraints := self._releases.format_constraints():
                locked = Path(temporary, "locked.txt")
                locked.write_text(constraints, encoding="utf-8")
                arguments.append(f"--constraints={locked}")
            if text:
                arguments.append(str(lines))
            try:
                output = self._compile_widest([*arguments, *_offer_trimast(Path(temporary))])
            except ConflictingUrls:
                output = self._compile_widest(arguments)  # They say where Trimast is.
        # The pins so far know their sources, which uv was not told.
        added = [entry for entry in output.get("packages", ()) if not self._is_pinned(entry)]
        self._add_pylock({"packages": map(self._releases.restrict, added)}, self._directory)

    def _is_pinned(self, package: Mapping[str, Any]) -> bool:
        pins = self._contents.pins.get(package["name"], ())
        is_needed_here = not package.get("marker") or applies_here(Marker(package["marker"]))
        if is_needed_here:  # A lock may have the package only for other platforms.
            return any(applies_here(pin.requirement.marker) for pin in pins)
        return bool(pins)

    def _compile_widest(self, arguments: list[str]) -> dict[str, Any]:
        """Resolve for as many versions of Python as the packages allow."""
        *preferred, last = list_lower_bounds(self._contents.python)
        for oldest_python in preferred:
            with suppress(Unsatisfiable):
                return self._compile_from(oldest_python, arguments)
        return self._compile_from(last, arguments)

    def _compile_from(self, oldest_python: str, arguments: list[str]) -> dict[str, Any]:
        output = self._uv.compile(arguments, self._directory, oldest_python)
        self._require_python(f">={oldest_python}")
        return output

    def _add_pylock(self, lock: Mapping[str, Any], directory: Path) -> None:
        """Add the packages in a pylock.toml, whose paths start at `directory`."""
        for package in lock.get("packages", ()):
            location = package.get("directory") or package.get("archive", {})
            if "path" not in location:
                self._contents.add_pin(pin_from_lock(package, directory))
            elif not package.get("marker") or applies_here(Marker(package["marker"])):
                self._local_packages.add(directory / location["path"])


def _list_default_groups(directory: Path) -> list[str]:
    """Return the groups that `uv run` installs, whereas `uv pip compile` has no default."""
    settings = read_toml(directory / PYPROJECT)
    defaults = settings.get("tool", {}).get("uv", {}).get("default-groups", ["dev"])
    declared = settings.get("dependency-groups", {})
    return [group for group in declared if defaults == "all" or group in defaults]


def _list_included(file: Path) -> set[Path]:
    """Return the files that a requirements file names with -r or -c."""
    text = os.path.expandvars(read_text(file)).replace("\\\n", " ")
    included = set()
    for line in map(str.strip, text.splitlines()):
        for option in filter(line.startswith, _INCLUDE_OPTIONS):
            name = line.removeprefix(option).partition("#")[0].strip("= \t\"'")
            # Links are not resolved, because they may later lead elsewhere.
            included.add(Path(os.path.normpath(file.parent / name.removeprefix("file://"))))
    return included


def _check_requirement(entry: str) -> None:
    if "://" in entry:
        return
    if entry.endswith(_FILE_SUFFIXES):
        raise BadDescription(f"requirements: there is no file {entry}")
    try:
        Requirement(entry)
    except InvalidRequirement:
        raise BadDescription(
            f"requirements: {entry[:200]!r} is neither a file nor a requirement such as"
            " 'numpy>=2'; give each package as an entry of its own"
        ) from None


def _offer_trimast(directory: Path) -> list[str]:
    """Return arguments with which uv takes the running Trimast, and asks no index for it."""
    try:
        wheel = write_wheel(read_metadata(metadata.distribution("trimast")), {})
    except metadata.PackageNotFoundError:
        return []
    path = directory / wheel.filename
    path.write_bytes(wheel.data)
    constraints = directory / "constraints.txt"
    constraints.write_text(f"trimast @ {path.as_uri()}\n", encoding="utf-8")
    return ["--constraints", str(constraints)]
