"""Adds packages from directories and files of this machine to an environment."""

import io
import sys
from collections.abc import Mapping
from importlib import metadata
from pathlib import Path
from typing import Any, Final
from zipfile import ZipFile

from trimast.jobs.description import as_list
from trimast.jobs.environments.contents import Contents
from trimast.jobs.environments.declarations import PYPROJECT, normalize_name, read_toml
from trimast.jobs.environments.inputs import Request, take_fingerprint
from trimast.jobs.environments.programs import find_module
from trimast.jobs.environments.python_versions import allows_own_python
from trimast.jobs.environments.uv_commands import Uv
from trimast.jobs.environments.wheels import Wheel, read_wheel, write_metadata_wheel

_GENERATING_TOOLS: Final = ("maturin", "scikit", "meson", "cython", "cmake", "rust", "scm", "vcs")
"""Parts of the names of build requirements that compile or generate modules."""


class LocalPackages:
    """Adds each package as a wheel, or as an import path if its code is uploaded with the job."""

    def __init__(self, request: Request, contents: Contents, uv: Uv) -> None:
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
            self._build(path)

    def _add_directory(self, directory: Path, *, may_be_application: bool) -> None:
        self._contents.depend_on("text", directory / PYPROJECT, directory / "setup.py")
        settings = read_toml(directory / PYPROJECT)
        table = settings.get("project", {})
        if "dependencies" in table.get("dynamic", ()):
            self._contents.depend_on("tree", *_list_dependency_files(directory, settings))
        module = normalize_name(table.get("name", "")).replace("-", "_")
        if module == "trimast":
            self._contents.needs_trimast = True
            return
        is_package = True
        if may_be_application:
            uv_settings = settings.get("tool", {}).get("uv", {})
            is_package = uv_settings.get("package", "build-system" in settings)
        root = None
        if module and _is_pure(directory, settings):
            root = self._find_import_root(directory, module, is_package=is_package)
        import_path = self._find_import_path(root)
        if import_path and (version := _find_version(table)):
            # The wheel has no code, so an edit does not change the environment.
            self._contents.add_wheel(write_metadata_wheel(table, version))
            self._contents.import_paths.append(import_path)
        elif is_package:
            self._build_directory(directory)

    def _build_directory(self, directory: Path) -> None:
        """Add a wheel. If possible, logs and data beside its source do not make it stale."""
        sources = _list_sources(directory)
        self._contents.depend_on("tree", *sources)
        whole_tree = take_fingerprint("tree", directory)
        self._contents.built_directories.append(str(directory))
        wheel = self._build(directory)
        if not _is_made_of(wheel, sources):
            self._contents.fingerprints.append(whole_tree)

    def _find_import_root(self, directory: Path, module: str, *, is_package: bool) -> Path | None:
        """Return the directory with the modules, or None if only the build system knows it."""
        source = directory / "src"
        for root in (source, directory):
            self._contents.depend_on("presence", root, root / module, root / f"{module}.py")
            if find_module(root, module):
                return root
        if is_package and source.is_dir() and not (source / "__init__.py").exists():
            return source
        return None

    def _find_import_path(self, root: Path | None) -> str | None:
        """Return the path that a directory has in the sandbox, if it is uploaded."""
        if root is None or self._project is None or not root.is_relative_to(self._project):
            return None
        if root.is_relative_to(Path(sys.prefix, "src")) and sys.prefix != sys.base_prefix:
            return None  # pip clones editable packages into the virtual environment.
        return str(root.relative_to(self._project))

    def _build(self, source: Path) -> Wheel:
        python = self._contents.python
        if allows_own_python(python):
            python = sys.executable
        wheel = self._uv.build(source, python)
        self._contents.add_wheel(wheel)
        return wheel


def _is_pure(directory: Path, settings: Mapping[str, Any]) -> bool:
    """Return whether a package can be imported from its source, without a build."""
    requirements = " ".join(settings.get("build-system", {}).get("requires", ())).lower()
    if any(tool in requirements for tool in _GENERATING_TOOLS):
        return False
    if {"scripts", "gui-scripts", "entry-points"} & set(settings["project"].get("dynamic", ())):
        return False
    has_extensions = "ext-modules" in settings.get("tool", {}).get("setuptools", {})
    return not (has_extensions or (directory / "setup.py").exists())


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
