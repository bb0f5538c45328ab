"""Describes the packages that are installed on this machine, without using the network."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from importlib.metadata import Distribution, distributions
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet
from packaging.version import InvalidVersion, Version

from trimast.jobs.environments.contents import Contents, Pin, applies_on_agents
from trimast.jobs.environments.declarations import (
    CannotDescribe,
    normalize_name,
    parse_toml,
    read_inline_metadata,
    read_text,
)
from trimast.jobs.environments.interpreters import SYSTEM_LIBRARIES, Interpreter, inspect_python
from trimast.jobs.environments.local_packages import LocalPackages
from trimast.jobs.environments.wheels import is_edited, list_installed_files, pack_trimast
from trimast.process.modules import IMPORT_ROOT

_PROTOCOL_PACKAGES: Final = ("cloudpickle", "dask", "distributed")
"""Workers cannot talk to a caller that has other versions of these."""
_CONDA_BASICS: Final = ("packaging", "pip", "setuptools", "wheel")
_SYSTEM_INSTALLERS: Final = ("conda", "debian", "dpkg", "rpm")


class InstalledPackages:
    """Adds packages of an interpreter to an environment. Methods raise CannotDescribe."""

    def __init__(
        self, interpreter: Interpreter, contents: Contents, local_packages: LocalPackages
    ) -> None:
        contents.depend_on("installed packages", *map(Path, interpreter.paths))
        self._interpreter = interpreter
        self._contents = contents
        self._local_packages = local_packages
        self._installed = _index_distributions(interpreter.paths)
        self._egg_links = _read_egg_links(interpreter.paths)
        self._visited: set[tuple[str, frozenset[str]]] = set()

    def add_all(self) -> None:
        """Add all packages. Those of the operating system are added only if others require them."""
        for name, distribution in self._installed.items():
            is_from_conda = _read_installer(distribution) == "conda"
            if is_from_conda and self._contents.conda is None and name not in _CONDA_BASICS:
                raise CannotDescribe(
                    f"{name} was installed by conda, outside of the active environment; activate"
                    " its conda environment, or name the packages in `requirements`"
                )
            if self._is_from_user(distribution):
                self._add_missing(Requirement(name))

    def add_imported(self, modules: Collection[str]) -> None:
        """Add the packages that provide these top-level modules."""
        for name, distribution in self._installed.items():
            provided = (distribution.read_text("top_level.txt") or "").split()
            files = provided or list_installed_files(distribution)
            tops = {file.partition("/")[0].partition(".")[0] for file in files}
            if name.replace("-", "_") in modules or not tops.isdisjoint(modules):
                self._add_missing(Requirement(name))
        for name, (pin, *_) in self._contents.pins.items():
            # The builds of conda need its libraries, so they cannot be sent as wheels.
            if pin.installed and _read_installer(pin.installed) == "conda":
                raise CannotDescribe(f"the job needs {name}, which conda has installed")

    def add_edited(self) -> None:
        """Add the packages whose files the user has changed, in the place of their originals."""
        for name, distribution in self._installed.items():
            pin = self._find_pin(name)
            if pin is None or pin.installed or not self._has_installed_version(name):
                continue
            self._contents.depend_on("installed files", *_find_records(name, distribution))
            if is_edited(distribution):
                self.add(name)

    def add_local_builds(self) -> None:
        """Add packages such as torch 2.4+cpu, which no requirement finds on the default index."""
        for name, distribution in self._installed.items():
            is_from_index = distribution.read_text("direct_url.json") is None
            is_installed = self._is_from_user(distribution) and name not in self._egg_links
            is_missing = name not in self._contents.pins
            if "+" in distribution.version and is_from_index and is_installed and is_missing:
                self.add(name)

    def _is_from_user(self, distribution: Distribution) -> bool:
        if installer := _read_installer(distribution):
            return installer not in _SYSTEM_INSTALLERS
        # Neither Debian nor `setup.py install` names itself, and builds leave metadata in sources.
        location = str(distribution.locate_file(""))
        if location.startswith(SYSTEM_LIBRARIES):
            return False
        return "-packages" in location or normalize_name(distribution.name) in self._egg_links

    def add_for_workers(self, needs: Sequence[str]) -> None:
        """Add what the workers of an engine import, in the versions of the caller."""
        shared = [name for name in _PROTOCOL_PACKAGES if name in self._contents.pins]
        names = [*map(normalize_name, needs), *(name for name in shared if name in self._installed)]
        replaced = [name for name in names if not self._has_installed_version(name)]
        for name in replaced:
            self.add(name)
        for name in replaced:
            for requirement in _list_requirements(self._find(name), self._interpreter):
                self._check_compatible(name, requirement)
                self._add_missing(requirement)

    def add_trimast(self) -> None:
        """Add the running Trimast. Pins of the user win over its dependencies."""
        distribution = self._find("trimast")
        self._contents.depend_on("tree", Path(IMPORT_ROOT, "trimast"))
        self._contents.add_wheel(pack_trimast(distribution))
        for requirement in _list_requirements(distribution, self._interpreter):
            self._add_missing(requirement)

    def _add_missing(self, requirement: Requirement) -> None:
        """Add a package with its dependencies, unless the environment has another version of it."""
        name = normalize_name(requirement.name)
        key = (name, frozenset(requirement.extras))
        if key in self._visited or name not in self._installed:
            return
        self._visited.add(key)
        if self._find_pin(name) is None and self._contents.find_conda_version(name) is None:
            self.add(name)
        elif not self._has_installed_version(name):
            return
        distribution = self._installed[name]
        for dependency in _list_requirements(distribution, self._interpreter, requirement.extras):
            self._add_missing(dependency)

    def add(self, name: str) -> None:
        """Add the installed version of a package, without its dependencies."""
        distribution = self._find(name)
        if name == "trimast":
            self._contents.needs_trimast = True
            return
        if name in self._contents.wheels:
            return
        self._contents.pins.pop(name, None)
        origin = json.loads(distribution.read_text("direct_url.json") or "{}")  # See PEP 610.
        url = urlsplit(origin.get("url", ""))
        pin = Pin(Requirement(f"{name}=={distribution.version}"), installed=distribution)
        if origin.get("dir_info", {}).get("editable"):
            self._local_packages.add(Path(unquote(url.path)))
            return
        if name in self._egg_links:
            self._local_packages.add(self._egg_links[name])
            return
        self._contents.depend_on("installed files", *_find_records(name, distribution))
        if url.scheme == "https" and url.path.endswith(".whl"):
            self._contents.add_pin(pin._replace(files={url.geturl(): None}))
        else:
            self._contents.add_pin(pin)

    def _check_compatible(self, dependent: str, requirement: Requirement) -> None:
        name = normalize_name(requirement.name)
        version = self._find_pinned_version(name)
        if version is None or dependent == "trimast":
            return
        if not requirement.specifier.contains(version, prereleases=True):
            raise CannotDescribe(
                f"workers need your {dependent} {self._find(dependent).version}, which requires"
                f" {requirement}, not {version}; add that {dependent} to the requirements"
            )

    def _find(self, name: str) -> Distribution:
        if name not in self._installed:
            python = self._interpreter.executable
            raise CannotDescribe(f"{name} is not installed in {python}; install it there")
        return self._installed[name]

    def _find_pin(self, name: str) -> Pin | None:
        pins = self._contents.pins.get(name, ())
        python = self._interpreter.version
        applicable = (pin for pin in pins if applies_on_agents(pin.requirement.marker, python))
        return next(applicable, None)

    def _find_pinned_version(self, name: str) -> str | None:
        pin = self._find_pin(name)
        if pin is None:
            return self._contents.find_conda_version(name)
        return pin.version or None

    def _has_installed_version(self, name: str) -> bool:
        return self._find_pinned_version(name) == self._find(name).version


def satisfies_script(python: str, script: Path) -> bool:
    """Return whether an interpreter has everything that the inline metadata of a script names."""
    declared = parse_toml(read_inline_metadata(script) or "", script)
    interpreter = inspect_python(python)
    if interpreter is None:
        return False
    try:
        requirements = [Requirement(text) for text in declared.get("dependencies", ())]
        allowed = SpecifierSet(declared.get("requires-python", ""))
    except ValueError, TypeError:
        return False  # The resolution explains why the metadata is invalid.
    installed = _index_distributions(interpreter.paths)
    return allowed.contains(interpreter.version) and all(
        _is_satisfied(requirement, installed, interpreter)
        for requirement in requirements
        if applies_on_agents(requirement.marker, interpreter.version)
    )


def list_versions(interpreter: Interpreter) -> dict[str, Version]:
    """Return the version of each installed package, unless it is invalid."""
    versions = {}
    for name, distribution in _index_distributions(interpreter.paths).items():
        is_system = str(distribution.locate_file("")).startswith(SYSTEM_LIBRARIES)
        if not is_system:
            with suppress(InvalidVersion):
                versions[name] = Version(distribution.version)
    return versions


def _is_satisfied(
    requirement: Requirement, installed: Mapping[str, Distribution], interpreter: Interpreter
) -> bool:
    distribution = installed.get(normalize_name(requirement.name))
    if distribution is None:
        return False
    of_extras = set(_list_requirements(distribution, interpreter, requirement.extras))
    of_extras -= set(_list_requirements(distribution, interpreter))
    has_extras = all(normalize_name(extra.name) in installed for extra in of_extras)
    return has_extras and requirement.specifier.contains(distribution.version, prereleases=True)


def _index_distributions(paths: Sequence[str]) -> dict[str, Distribution]:
    """Return the distributions by normalized name. As for imports, the first of a name counts."""
    found: dict[str, Distribution] = {}
    paths = [path for path in paths if not _is_vendored(Path(path))]
    # The egg-info that a build leaves in a source directory must not hide the installation.
    for file in ("METADATA", "PKG-INFO"):
        for distribution in distributions(path=paths):
            # An interrupted installation may have left metadata without a name.
            if "Name:" in (distribution.read_text(file) or ""):
                found.setdefault(normalize_name(distribution.name), distribution)
    return dict(sorted(found.items()))


def _read_egg_links(paths: Sequence[str]) -> dict[str, Path]:
    """Return the projects of `setup.py develop`, which old pip runs for `-e`, by their names."""
    links = [link for path in paths for link in Path(path).glob("*.egg-link")]
    return {normalize_name(link.stem): Path(*read_text(link).splitlines()) for link in links}


def _is_vendored(directory: Path) -> bool:
    """Return whether a directory is inside an installed package, and therefore comes with it.

    Importing setuptools adds such a directory to `sys.path`, with incomplete copies of packages.
    """
    is_installed = not {"site-packages", "dist-packages"}.isdisjoint(directory.parent.parts)
    return is_installed and (directory.parent / "__init__.py").exists()


def _find_records(name: str, distribution: Distribution) -> list[Path]:
    """Return the path of a distribution's RECORD, which `importlib.metadata` does not reveal."""
    site_packages = Path(str(distribution.locate_file(""))).absolute()
    return [
        directory / "RECORD"
        for directory in site_packages.glob("*.dist-info")
        if normalize_name(directory.stem.rpartition("-")[0]) == name
    ]


def _read_installer(distribution: Distribution) -> str:
    return (distribution.read_text("INSTALLER") or "").strip()


def _list_requirements(
    distribution: Distribution, interpreter: Interpreter, extras: Collection[str] = ()
) -> Iterator[Requirement]:
    for text in distribution.requires or ():
        try:
            requirement = Requirement(text)
        except InvalidRequirement:
            continue  # Old packages have such lines, and installers tolerate them.
        marker = requirement.marker
        if any(applies_on_agents(marker, interpreter.version, extra) for extra in ("", *extras)):
            yield requirement
