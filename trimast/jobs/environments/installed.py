"""Describes the packages that are installed on this machine, without using the network."""

import json
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from importlib.metadata import Distribution, distributions
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet

from trimast.jobs.environments.contents import Contents, Pin, applies_here
from trimast.jobs.environments.declarations import (
    CannotDescribe,
    normalize_name,
    parse_toml,
    read_inline_metadata,
)
from trimast.jobs.environments.local_packages import LocalPackages
from trimast.jobs.environments.wheels import pack_trimast
from trimast.process.modules import IMPORT_ROOT

INSPECTION_TIMEOUT_S: Final = 30
_PROTOCOL_PACKAGES: Final = ("cloudpickle", "dask", "distributed")
"""Workers cannot talk to a caller that has other versions of these."""
_CONDA_BASICS: Final = ("packaging", "pip", "setuptools", "wheel")
_SYSTEM_INSTALLERS: Final = ("", "conda", "debian", "dpkg", "rpm")
_INSPECTION: Final = "import json, sys; print(json.dumps([sys.version_info[:3], sys.path]))"


class InstalledPackages:
    """Adds packages of the calling interpreter to an environment. Methods raise CannotDescribe."""

    def __init__(self, contents: Contents, local_packages: LocalPackages) -> None:
        contents.depend_on("installed packages", *(Path(path).absolute() for path in sys.path))
        self._contents = contents
        self._local_packages = local_packages
        self._installed = _index_distributions(sys.path)
        self._visited: set[tuple[str, frozenset[str]]] = set()

    def add_all(self) -> None:
        """Add all packages. Those of the operating system are added only if others require them."""
        for name, distribution in self._installed.items():
            installer = _read_installer(distribution)
            if installer == "conda" and name not in _CONDA_BASICS:
                raise CannotDescribe(
                    f"{name} was installed by conda, which agents cannot repeat; name the packages"
                    " in `requirements`, or use an `image`"
                )
            if installer not in _SYSTEM_INSTALLERS:
                self._add_missing(Requirement(name))

    def add_for_workers(self, needs: Sequence[str]) -> None:
        """Add what the workers of an engine import, in the versions of the caller."""
        shared = [name for name in _PROTOCOL_PACKAGES if name in self._contents.pins]
        names = [*map(normalize_name, needs), *(name for name in shared if name in self._installed)]
        replaced = [name for name in names if not self._has_installed_version(name)]
        for name in replaced:
            self._add(name)
        for name in replaced:
            for requirement in _list_requirements(self._find(name)):
                self._check_compatible(name, requirement)
                self._add_missing(requirement)

    def add_trimast(self) -> None:
        """Add the running Trimast. Pins of the user win over its dependencies."""
        distribution = self._find("trimast")
        self._contents.depend_on("tree", Path(IMPORT_ROOT, "trimast"))
        self._contents.add_wheel(pack_trimast(distribution))
        for requirement in _list_requirements(distribution):
            self._add_missing(requirement)

    def _add_missing(self, requirement: Requirement) -> None:
        """Add a package with its dependencies, unless the environment has another version of it."""
        name = normalize_name(requirement.name)
        key = (name, frozenset(requirement.extras))
        if key in self._visited or name not in self._installed:
            return
        self._visited.add(key)
        if self._find_pin(name) is None:
            self._add(name)
        elif not self._has_installed_version(name):
            return
        for dependency in _list_requirements(self._installed[name], requirement.extras):
            self._add_missing(dependency)

    def _add(self, name: str) -> None:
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
            raise CannotDescribe(f"{name} is not installed in {sys.executable}; install it there")
        return self._installed[name]

    def _find_pin(self, name: str) -> Pin | None:
        pins = self._contents.pins.get(name, ())
        return next((pin for pin in pins if applies_here(pin.requirement.marker)), None)

    def _find_pinned_version(self, name: str) -> str | None:
        pin = self._find_pin(name)
        if pin is None:
            return None
        return pin.version or None

    def _has_installed_version(self, name: str) -> bool:
        return self._find_pinned_version(name) == self._find(name).version


def satisfies_script(python: str, script: Path) -> bool:
    """Return whether an interpreter has everything that the inline metadata of a script names."""
    declared = parse_toml(read_inline_metadata(script) or "", script)
    try:
        output = subprocess.check_output(
            [python, "-c", _INSPECTION],
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            timeout=INSPECTION_TIMEOUT_S,
        )
        (major, minor, patch), paths = json.loads(output)
        requirements = [Requirement(text) for text in declared.get("dependencies", ())]
        allowed = SpecifierSet(declared.get("requires-python", ""))
    except (OSError, subprocess.SubprocessError, ValueError, TypeError):
        return False  # If the metadata is invalid, the resolution explains why.
    version = f"{major}.{minor}.{patch}"
    markers = {"python_version": f"{major}.{minor}", "python_full_version": version}
    installed = _index_distributions(paths)
    return allowed.contains(version) and all(
        _is_satisfied(requirement, installed)
        for requirement in requirements
        if requirement.marker is None or requirement.marker.evaluate(markers)
    )


def _is_satisfied(requirement: Requirement, installed: Mapping[str, Distribution]) -> bool:
    distribution = installed.get(normalize_name(requirement.name))
    if distribution is None:
        return False
    of_extras = set(_list_requirements(distribution, requirement.extras))
    of_extras -= set(_list_requirements(distribution))
    has_extras = all(normalize_name(extra.name) in installed for extra in of_extras)
    return has_extras and requirement.specifier.contains(distribution.version, prereleases=True)


def _index_distributions(paths: list[str]) -> dict[str, Distribution]:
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
    distribution: Distribution, extras: Collection[str] = ()
) -> Iterator[Requirement]:
    for text in distribution.requires or ():
        try:
            requirement = Requirement(text)
        except InvalidRequirement:
            continue  # Old packages have such lines, and installers tolerate them.
        if any(applies_here(requirement.marker, extra) for extra in ("", *extras)):
            yield requirement
