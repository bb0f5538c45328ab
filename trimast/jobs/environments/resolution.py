"""Resolves the requirements of a job to pins and wheels. uv chooses the versions."""

import os
import re
import sys
from collections.abc import Iterable, Mapping
from functools import cached_property, partial
from importlib import metadata
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from packaging.markers import Marker
from packaging.requirements import InvalidRequirement, Requirement
from packaging.version import Version

from trimast.jobs.description import BadDescription
from trimast.jobs.environments.conda.packages import CondaPackages
from trimast.jobs.environments.conda.prefixes import read_prefix
from trimast.jobs.environments.conda.stand_ins import resolve_around
from trimast.jobs.environments.contents import Contents, applies_on_agents
from trimast.jobs.environments.credentials import redact
from trimast.jobs.environments.declarations import (
    CONDA_SUFFIXES,
    CURRENT,
    LOCK,
    PIPFILE,
    PIXI_FILES,
    PIXI_LOCK,
    PYLOCK,
    PYPROJECT,
    REQUIREMENTS,
    SETUP_SCRIPT,
    TOOL_LOCKS,
    CannotDescribe,
    ConflictingUrls,
    DependencySelection,
    find_lock,
    find_project_file,
    is_lock,
    parse_toml,
    read_inline_metadata,
    read_text,
    read_toml,
)
from trimast.jobs.environments.inputs import Request
from trimast.jobs.environments.installed import InstalledPackages, list_versions
from trimast.jobs.environments.interpreters import (
    describe_running_python,
    find_active_prefix,
    find_user_python,
)
from trimast.jobs.environments.local_packages import LocalPackages
from trimast.jobs.environments.locks.reader import read_lock
from trimast.jobs.environments.locks.releases import RecordedReleases
from trimast.jobs.environments.locks.unsupported import check_supported, find_required_tool
from trimast.jobs.environments.origins import PackageOrigins, pin_from_lock
from trimast.jobs.environments.python_versions import (
    AGENT_MINOR,
    TRIMAST_PYTHON,
    choose_python,
    intersect,
    minor_of,
)
from trimast.jobs.environments.uv_commands import Uv
from trimast.jobs.environments.wheels import read_metadata, write_wheel
lazy from trimast.jobs.environments.conda.environment_files import EnvironmentFile
lazy from trimast.jobs.environments.conda.pixi import PixiLock

_PACKAGE_SUFFIXES: Final = (".whl", ".tar.gz", ".zip")
_FILE_SUFFIXES: Final = (".txt", ".in", ".toml", ".lock", *CONDA_SUFFIXES, *_PACKAGE_SUFFIXES)
_INCLUDE_OPTIONS: Final = ("-r", "-c", "--requirement", "--constraint")
_INCLUDE_LINE: Final = re.compile(
    rf"(?P<option>{'|'.join(_INCLUDE_OPTIONS)})[ =]*(?:file:(?://)?)?(?P<name>[^:]+)"
)
_MINOR_VERSION: Final = re.compile(r"(?m)^(?:c?python[-@]?)?(3\.[0-9]{1,2})")
_INTERPRETER_ABI: Final = re.compile(r"-cp3[0-9]{1,2}-cp3([0-9]{1,2})-")


def resolve(request: Request) -> Contents:
    """Return the contents of an environment.

    Raises:
        BadDescription: The requirements are invalid or conflict, or see `CannotDescribe`.
    """
    declared = _Resolution(request)
    try:
        return declared.run()
    except BadDescription as error:
        if not request.imports or request.requirements == (CURRENT,):
            raise
        # pip accepts more than uv does, and users of old code deviate from its declaration.
        try:
            contents = _Resolution(request._replace(requirements=(CURRENT,))).run()
        except BadDescription:
            raise error from None
    declaration = os.path.relpath(request.requirements[0])
    contents.fingerprints += declared.contents.fingerprints
    contents.is_locked = False
    contents.warnings.append(
        f"the job gets the packages of {request.user_python.prefix}, because {declaration} cannot"
        f" be used as it is; to try that file alone, pass --requirements {declaration}"
    )
    return contents


class _Resolution:
    """Collects the locked sources, and then lets uv resolve the others around them."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._user_python = request.user_python
        self._contents = Contents(python=intersect([request.python]))
        self._uv = Uv(request)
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
        return InstalledPackages(self._user_python, self._contents, self._local_packages)

    @property
    def contents(self) -> Contents:
        return self._contents

    def run(self) -> Contents:
        try:
            return self._collect()
        except BadDescription:
            raise
        except (OSError, ValueError) as error:  # The errors of `packaging` quote the invalid text.
            raise CannotDescribe(redact(str(error))) from None

    def _collect(self) -> Contents:
        contents = self._contents
        for entry in self._request.requirements:
            self._add_entry(entry)
        if self._request.selection != DependencySelection() and not self._has_project:
            raise BadDescription(
                "extras and groups need a project; name its lock file or pyproject.toml with"
                " --requirements, or omit them"
            )
        may_conflict = len(self._request.requirements) > 1 and bool(contents.pins)
        is_unresolved = bool(self._unresolved_files or self._unresolved_lines)
        lacks_python = contents.conda is not None and not contents.conda.python
        if lacks_python and (is_unresolved or contents.pins or self._request.needs):
            raise CannotDescribe("the conda environment has no Python for the other packages")
        if is_unresolved or may_conflict:
            self._compile()
        if self._request.imports:
            self._complete()
        if self._has_own_environment():
            self._installed.add_edited()
        if self._request.needs:
            self._installed.add_for_workers(self._request.needs)
        # The modules that call an engine import Trimast, and workers import those modules.
        if self._request.needs or contents.needs_trimast:
            running = InstalledPackages(describe_running_python(), contents, self._local_packages)
            running.add_trimast()
        self._origins.deliver(self._directory)
        for wheel in contents.wheels.values():
            if abi := _INTERPRETER_ABI.search(wheel.filename):
                self._require_python(f"3.{abi[1]}")
        if "trimast" in contents.wheels:
            self._require_python(TRIMAST_PYTHON)
        if not contents.python:
            self._require_python(f">=3.{AGENT_MINOR}")
        return contents

    def _has_own_environment(self) -> bool:
        """Return whether the job stands for a run in the user's environment, unlike a service."""
        is_known = self._request.interpreter is not None or bool(self._request.needs)
        return is_known and not self._request.keeps_versions

    def _add_entry(self, entry: str) -> None:
        if entry == CURRENT:
            prefix = self._user_python.prefix
            if (prefix / "conda-meta").is_dir():
                self._add_conda(read_prefix(prefix, self._contents))
            else:
                self._require_python(self._request.python or self._user_python.minor)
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

    def _complete(self) -> None:
        """Add what the user has installed beyond the declaration, since few are complete."""
        # Code also needs packages that it does not import, as pandas needs openpyxl. But a global
        # installation has those of all projects.
        if (self._user_python.prefix / "pyvenv.cfg").is_file():
            self._installed.add_all()
        self._installed.add_imported(self._request.imports)

    def _add_file(self, path: Path) -> None:
        check_supported(path)
        directory = path.parent
        if path.name in PIXI_FILES:
            self._add_pixi_lock(directory / PIXI_LOCK)
        elif path.suffix in CONDA_SUFFIXES:
            self._add_environment_file(path)
        elif is_lock(path):
            self._add_project(directory, path)
        elif path.name in (PYPROJECT, SETUP_SCRIPT):
            self._contents.depend_on("presence", *(parent / LOCK for parent in directory.parents))
            self._contents.depend_on("presence", *map(path.with_name, (*TOOL_LOCKS, PYLOCK)))
            self._add_project(directory, find_lock(directory))
        elif path.suffix == ".py" or read_inline_metadata(path) is not None:
            self._add_script(path)
        else:
            self._add_requirements_file(path)
            if path.name == REQUIREMENTS:
                self._add_project_beside(path)

    def _add_project_beside(self, declaration: Path) -> None:
        """Add the project whose users would run `pip install -e .` after installing this file."""
        directory = declaration.parent
        project = self._request.project
        if project and directory.is_relative_to(project):
            self._contents.depend_on("text", directory / PYPROJECT, directory / SETUP_SCRIPT)
            if find_project_file(directory):
                self._add_project(directory, None)

    def _add_conda(self, packages: CondaPackages) -> None:
        contents = self._contents
        if contents.conda is not None:
            raise CannotDescribe("a job can have only one conda environment; name only one")
        contents.conda = packages
        contents.warnings += packages.check_portable()
        version = packages.versions.get("python")
        if version and contents.python:
            intersect([contents.python, version])  # This raises if they contradict each other.
        contents.python = packages.python

    def _add_environment_file(self, path: Path) -> None:
        if not self._request.needs and (prefix := find_active_prefix()):
            self._user_python = find_user_python([prefix])  # Its versions are preferred.
        file = EnvironmentFile(path, self._contents)
        packages = file.solve(self._contents.python, self._user_python.prefix)
        self._add_conda(packages)
        self._directory = path.parent
        for line in file.pip_lines:
            include = _INCLUDE_LINE.fullmatch(line)
            if include is None:
                self._unresolved_lines.append(line)
                continue
            included = path.parent / include["name"]
            self._depend_on_requirements(included)
            self._unresolved_lines.append(f"{include['option']} {included}")
        if packages.python.startswith("3."):
            self._add_project_beside(path)

    def _add_pixi_lock(self, path: Path) -> None:
        lock = PixiLock(path, self._contents)
        self._add_conda(lock.packages)
        self._directory = path.parent
        self._add_pylock(lock.pylock, path.parent)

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
                f" {self._contents.python or '3.6 or later'}; lock again with that version, or"
                " change --python-version or .python-version"
            ) from None
        if self._request.interpreter is not None:
            # A lock allows many versions of Python, and the user has chosen one of them.
            self._require_python(minor_of(self._choose_python()))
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
        self._depend_on_requirements(path)

    def _depend_on_requirements(self, path: Path) -> None:
        files = [path]
        for file in files:  # The list grows by the files that are included.
            self._contents.depend_on("text", file)
            self._releases.add_requirements_file(file)
            files += sorted(_list_included(file).difference(files))

    def _apply_version_file(self, *directories: Path) -> None:
        """Use the minor version in the first .python-version, unless the job has its own."""
        if self._request.python or self._contents.conda is not None:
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
        if not self._request.keeps_versions:
            contents.depend_on("installed packages", *map(Path, self._user_python.paths))
        installed = list_versions(self._user_python)
        python = self._choose_python()
        self._require_python(minor_of(python))
        if python == self._user_python.minor:
            python = self._user_python.version  # Some packages exclude the first releases.
        can_send_builds = sys.platform == "linux" and minor_of(python) == self._user_python.minor
        if self._request.imports and can_send_builds and self._user_python.is_isolated:
            self._installed.add_local_builds()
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
            output = Path(temporary).resolve()
            preferred = [(name, version.public) for name, version in installed.items()]
            compile_lock = partial(self._uv.compile, output=output, preferred=preferred)

            def compile_with(options: list[str]) -> dict[str, Any]:
                given = [*arguments, *options]
                try:
                    return compile_lock([*given, *_offer_trimast(output)], self._directory, python)
                except ConflictingUrls:  # They say where Trimast is.
                    return compile_lock(given, self._directory, python)

            lock = resolve_around(contents.conda, compile_with, output)
            # The pins so far know their sources, which uv was not told.
            added = [entry for entry in lock.get("packages", ()) if not self._is_pinned(entry)]
            self._add_pylock({"packages": map(self._releases.restrict, added)}, output)
        if self._request.imports and can_send_builds:
            self._avoid_source_builds(added, installed)

    def _avoid_source_builds(
        self, packages: Iterable[Mapping[str, Any]], installed: Mapping[str, Version]
    ) -> None:
        """Send the user's builds of packages without a wheel, since agents may lack the tools."""
        for package in packages:
            name = package["name"]
            if "sdist" not in package or package.get("wheels") or name not in installed:
                continue
            if installed[name] != Version(package["version"]):
                raise CannotDescribe(f"{name} has no wheel, and you use another version of it")
            self._installed.add(name)

    def _is_pinned(self, package: Mapping[str, Any]) -> bool:
        # A lock may have the package only for other platforms.
        pins = self._contents.pins.get(package["name"], ())
        return any(applies_on_agents(pin.requirement.marker, self._choose_python()) for pin in pins)

    def _choose_python(self) -> str:
        return choose_python(self._contents.python, self._user_python.minor)

    def _add_pylock(self, lock: Mapping[str, Any], directory: Path) -> None:
        """Add the packages in a pylock.toml, whose paths start at `directory`."""
        for package in lock.get("packages", ()):
            location = package.get("directory") or package.get("archive", {})
            marker = Marker(package["marker"]) if package.get("marker") else None
            if "path" not in location:
                self._contents.add_pin(pin_from_lock(package, directory))
            elif applies_on_agents(marker, self._choose_python()):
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
