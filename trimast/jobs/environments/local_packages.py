"""Adds packages from directories and files of this machine to an environment."""

import io
import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from importlib import metadata
from pathlib import Path
from typing import Any, Final
from zipfile import ZipFile

from trimast.jobs.description import as_list
from trimast.jobs.environments.build_copies import copy_for_build, list_history_files
from trimast.jobs.environments.contents import Contents
from trimast.jobs.environments.declarations import (
    PYPROJECT,
    CannotDescribe,
    normalize_name,
    read_text,
    read_toml,
)
from trimast.jobs.environments.editable import EditableInstallation, mark_modules
from trimast.jobs.environments.inputs import (
    NO_BUILD_INPUTS,
    Request,
    read_version_lines,
    take_fingerprint,
    walk_sources,
)
from trimast.jobs.environments.programs import find_module
from trimast.jobs.environments.python_versions import choose_python
from trimast.jobs.environments.uv_commands import Uv
from trimast.jobs.environments.wheels import Wheel, read_wheel, write_metadata_wheel
from trimast.jobs.project_files import ProjectWalk, is_excluded
from trimast.jobs.upload_archives import LocalFile

_SETTINGS: Final = (PYPROJECT, "setup.py", "setup.cfg", "MANIFEST.in", "hatch.toml")
_METADATA_FILES: Final = (*_SETTINGS, "README", "LICEN")
"""The prefixes of the files without which a build fails, although a job may exclude them."""


class LocalPackages:
    """Adds each package as an editable installation if it is uploaded, and otherwise whole."""

    def __init__(self, request: Request, contents: Contents, uv: Uv) -> None:
        self._request = request
        self._project = request.project
        self._contents = contents
        self._uv = uv
        self._added: set[Path] = set()

    def add(self, path: Path, *, may_be_application: bool = False) -> None:
        """Add a wheel, a source distribution, or a directory with a package.

        Args:
            may_be_application: Nothing requires the directory, so it is built only if it names a
                build system.
        """
        path = path.resolve()
        if path in self._added:
            return
        self._added.add(path)
        if path.is_dir():
            self._add_directory(path, may_be_application=may_be_application)
            return
        if path.name.startswith("trimast-"):
            self._contents.needs_trimast = True
            return
        self._contents.depend_on("tree", path)
        if path.suffix == ".whl":
            self._contents.add_wheel(read_wheel(path))
        else:
            self._contents.add_wheel(self._build(path, original=path))

    def _add_directory(self, directory: Path, *, may_be_application: bool) -> None:
        self._contents.depend_on("text", *(directory / name for name in _SETTINGS))
        settings = read_toml(directory / PYPROJECT)
        table = settings.get("project", {})
        if not table or "dependencies" in table.get("dynamic", ()):
            self._contents.depend_on("tree", *_list_dependency_files(directory, settings))
        poetry_table = settings.get("tool", {}).get("poetry", {})
        module = normalize_name(table.get("name") or poetry_table.get("name", "")).replace("-", "_")
        if module == "trimast":
            self._contents.needs_trimast = True
            return
        if not may_be_application:
            self._add_package(directory, table)
            return
        root = self._find_import_root(directory, module)
        if not _is_package(directory, settings, has_module=root is not None):
            self._add_application(table, root)
            return
        try:
            self._add_package(directory, table)
        except CannotDescribe as error:
            error.args = (
                f"{error}\nThe build gets only the files that are sent. If the project need not be"
                f" installed, put `package = false` under [tool.uv] in {directory / PYPROJECT}",
            )
            raise

    def _add_application(self, table: Mapping[str, Any], root: Path | None) -> None:
        """Make the module of a project without a build importable, with its console scripts."""
        if root is None or self._project is None or not root.is_relative_to(self._project):
            return
        self._contents.import_paths.append(str(root.relative_to(self._project)))
        if "name" in table and (version := _find_version(table)):
            self._contents.add_wheel(write_metadata_wheel(table, version))

    def _find_import_root(self, directory: Path, module: str) -> Path | None:
        """Return the directory with the module that is named after the project, if there is one."""
        for root in (directory / "src", directory):
            self._contents.depend_on("presence", root / module, root / f"{module}.py")
            if module and find_module(root, module):
                return root
        return None

    def _add_package(self, directory: Path, table: Mapping[str, Any]) -> None:
        project = self._project
        files = []
        if project is not None and directory.is_relative_to(project):
            files = [file for file in self._sent_files if file.is_relative_to(directory)]
            if not any(Path(entry.path).is_relative_to(directory) for entry in self._entries):
                self._contents.files = list(self._request.files)  # They decide whether it is sent.
        if project is not None and files:
            wheel = self._add_editable(directory, project, files)
        else:
            files = _list_files(_list_entries(directory, ()))
            wheel = self._add_whole(directory, files)
        if "version" not in table:
            self._depend_on_version(wheel.version, directory, files)

    @cached_property
    def _entries(self) -> list[LocalFile]:
        assert self._project is not None
        return _list_entries(self._project, self._request.exclude)

    @cached_property
    def _sent_files(self) -> list[Path]:
        """The files of the project that are uploaded, including the job's `files`."""
        assert self._project is not None
        files = set(_list_files(self._entries))
        for named in self._request.files:
            if Path(named).is_relative_to(self._project):
                files.update(_list_named(named, self._request.exclude))
        return sorted(files)

    def _add_editable(self, directory: Path, project: Path, files: list[Path]) -> Wheel:
        """Add a package that tasks import from their sandbox."""
        contents = self._contents
        fingerprints = {file: take_fingerprint("tree", file) for file in files}
        parents = {directory, *(file.parent for file in files)}
        parents.update(Path(entry.path) for entry in self._entries if entry.is_directory)
        listings = [
            take_fingerprint("input names", parent)
            for parent in sorted(parents)
            if parent.is_relative_to(directory)
        ]
        # Settings often name a README or a license that is a link to one outside the project.
        needed = [
            path
            for path in directory.iterdir()
            if path.is_file() and (path.is_symlink() or path.name.startswith(_METADATA_FILES))
        ]
        with copy_for_build(directory, {*files, *needed}, project) as copy:
            origins = mark_modules(copy, directory.relative_to(project))
            built = self._build(copy, original=directory)
        installation = EditableInstallation(built, origins, project, files)
        contents.add_wheel(installation.wheel)
        contents.import_paths += map(str, installation.import_paths)
        for path, member in installation.generated.items():
            parent = (project / path.parent).resolve()  # Agents unpack nothing through a link.
            contents.generated_files[parent.relative_to(project) / path.name] = member
        for package, home in installation.homes.items():
            if package.parent not in installation.homes:
                contents.depend_on("presence", project / home, project / home / "__init__.py")
        if not (installation.homes or installation.import_paths or installation.installed):
            contents.depend_on("tree", directory / "src")  # The first module is yet to be written.
        contents.fingerprints += [fingerprints[file] for file in _list_inputs(installation, files)]
        # A pattern such as *.c may have matched nothing so far.
        if _generates_files(installation) or "ext_modules" in read_text(directory / "setup.py"):
            contents.fingerprints += listings
            contents.files = list(self._request.files)
        return built

    def _add_whole(self, directory: Path, files: list[Path]) -> Wheel:
        """Add a package that is not uploaded. If possible, logs beside it do not make it stale."""
        sources = _list_sources(directory)
        self._contents.depend_on("tree", *sources)
        whole_tree = take_fingerprint("tree", directory)
        # The backend decides whether ignored files inside a package belong to it.
        paths = [Path(file) for source in sources for file in walk_sources(str(source))]
        paths += directory.iterdir()
        with copy_for_build(directory, {*files, *filter(Path.is_file, paths)}, None) as copy:
            wheel = self._build(copy, original=directory)
        self._contents.add_wheel(wheel)
        if not _is_made_of(wheel, sources):
            self._contents.fingerprints.append(whole_tree)
        return wheel

    def _depend_on_version(self, version: str, directory: Path, files: list[Path]) -> None:
        """Notice a change of a version that the backend takes from Git or from a file."""
        self._contents.depend_on("tree", *list_history_files(directory))
        for file in files:
            if file.stem.strip("_.").lower() in ("version", "about"):
                self._contents.depend_on("tree", file)
            elif file.suffix == ".py" and version.encode() in b"".join(read_version_lines(file)):
                self._contents.depend_on("version", file)

    def _build(self, source: Path, *, original: Path) -> Wheel:
        python = self._contents.python
        version = choose_python(python, self._request.user_python.minor)
        if interpreter := self._uv.find_python(version):
            return self._uv.build(source, interpreter, original=original)
        # This machine may lack the job's Python, which only extension modules need.
        with suppress(CannotDescribe):
            wheel = self._uv.build(source, sys.executable, original=original)
            if "py3-none-" in wheel.filename:
                return wheel
        return self._uv.build(source, python, original=original)


def _is_package(directory: Path, settings: Mapping[str, Any], *, has_module: bool) -> bool:
    """Return whether the tool that manages a project would install it."""
    tools = settings.get("tool", {})
    for tool, key in (("uv", "package"), ("poetry", "package-mode"), ("pdm", "distribution")):
        if key in tools.get(tool, {}):
            return bool(tools[tool][key])
    if settings.get("build-system", {}).get("build-backend", "").startswith("poetry"):
        # `poetry init` names a build system also for a directory of scripts.
        return has_module or "packages" in tools.get("poetry", {})
    return "build-system" in settings or "setuptools" in tools or (directory / "setup.py").exists()


def _list_entries(directory: Path, exclude: Sequence[str]) -> list[LocalFile]:
    walk = ProjectWalk(directory, exclude, skips_unreadable=True)
    return [found for found in walk if isinstance(found, LocalFile)]


def _list_named(top: str, exclude: Sequence[str]) -> list[Path]:
    """Return the files of an entry of `files`. Only paths below that entry can be excluded."""
    files = []
    for file in map(Path, walk_sources(top)):
        lineage = (file, *file.parents)[: len(file.relative_to(top).parts)]
        is_left_out = any(is_excluded(str(path), (".git", *exclude)) for path in lineage)
        if file.is_file() and not is_left_out:
            files.append(file)
    return files


def _list_files(entries: list[LocalFile]) -> list[Path]:
    """Return the files of an upload, also those behind its links."""
    files = [Path(entry.path) for entry in entries if not (entry.is_directory or entry.link)]
    linked = []
    for link in (Path(entry.path) for entry in entries if entry.link):
        target = os.path.realpath(link)
        linked += [link / file.relative_to(target) for file in files if file.is_relative_to(target)]
    return files + linked


def _generates_files(installation: EditableInstallation) -> bool:
    """Return whether a build has more output than its version."""
    outputs = [*installation.generated, *installation.installed]
    return any("version" not in path.name.lower() for path in outputs)


def _list_inputs(installation: EditableInstallation, files: list[Path]) -> list[Path]:
    """Return the files on which the output of a build may depend. No backend reports them."""
    outputs = [*installation.generated, *installation.installed]
    # A module may have been compiled, rewritten or installed as a script.
    stems = {path.name.partition(".")[0] for path in outputs}
    generates_files = _generates_files(installation)
    inputs = []
    for file in files:
        is_build_script = bool({"build", "setup"}.intersection(file.stem.split("_")))
        may_be_input = is_build_script or file.suffix not in NO_BUILD_INPUTS
        if file.stem in stems or (may_be_input and generates_files):
            inputs.append(file)
    return inputs


def _find_version(table: Mapping[str, Any]) -> str | None:
    """Return the declared version, or the installed one if the build system computes it."""
    if "version" in table:
        return str(table["version"])
    try:
        return metadata.version(table["name"])
    except metadata.PackageNotFoundError:
        return None


def _list_dependency_files(directory: Path, settings: Mapping[str, Any]) -> list[Path]:
    """Return the paths from which a build system may read dynamic dependencies."""
    dynamic = settings.get("tool", {}).get("setuptools", {}).get("dynamic", {})
    names = as_list(dynamic.get("dependencies", {}).get("file"))
    return sorted({*directory.glob("requirements*"), *(directory / name for name in names)})


def _list_sources(directory: Path) -> list[Path]:
    """Return the paths from which the wheel of a pure Python package is usually made."""
    paths = {directory / name for name in ("src", "setup.cfg", "MANIFEST.in")}
    paths.update(path.parent for path in directory.glob("*/__init__.py"))
    paths.update(directory.glob("*.py"), directory.glob("requirements*"))
    return sorted(paths)


def _is_made_of(wheel: Wheel, sources: list[Path]) -> bool:
    """Return whether each file of a wheel is also among these paths."""
    if not wheel.filename.endswith("-none-any.whl"):
        return False
    with ZipFile(io.BytesIO(wheel.data)) as archive:
        names = [name for name in archive.namelist() if ".dist-info/" not in name]
    roots = {source.name: source.parent for source in sources}
    default_root = roots["src"] / "src"
    return all((roots.get(name.partition("/")[0], default_root) / name).exists() for name in names)
