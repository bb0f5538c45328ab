"""Finds the packages that come from a private source, and refuses those that agents cannot verify.

Agents look a pin up in their own index. Unless the pin has a hash, they would install whatever has
its name and version there, which may be a stranger's package.
"""

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from hashlib import file_digest
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from trimast.jobs.environments.contents import Contents, Pin
from trimast.jobs.environments.declarations import (
    PYPROJECT,
    REQUIREMENTS,
    CannotDescribe,
    PrivatePackage,
    Unsatisfiable,
    normalize_name,
    parse_toml,
    read_text,
    read_toml,
)
from trimast.jobs.environments.uv_commands import Uv
from trimast.process.package_index import index_variables, read_uv_settings

_PYPI: Final = "https://pypi.org/simple"
_WITH_HASHES: Final = "--generate-hashes"
_ANNOTATED_PIN: Final = re.compile(r"(?m)^([\w.-]+).*\n\s+# from (\S+)")
_SOURCE_OPTION: Final = re.compile(r"(?m)^\s*(--extra-index-url|--find-links|-f)[\s=]+(\S+)")


@dataclass(slots=True)
class _Indexes:
    """The sources that settings name, in the form of `_normalize_location`.

    Attributes:
        defaults: PyPI and what replaces it, which is taken for a mirror.
        extras: The further indexes, from which any package may come.
        links: The directories and pages of `find-links`.
        named: The indexes that `tool.uv.sources` can refer to.
    """

    defaults: set[str] = field(default_factory=lambda: {_PYPI})
    extras: set[str] = field(default_factory=set)
    links: set[str] = field(default_factory=set)
    named: dict[str, str] = field(default_factory=dict)

    def add_settings(self, settings: Mapping[str, Any], directory: Path) -> None:
        """Add the sources in a uv.toml, or in the `tool.uv` of a project."""
        for index in settings.get("index", ()):
            location = _normalize_location(index.get("url", ""), directory)
            self.named.setdefault(index.get("name", ""), location)
            if index.get("explicit"):
                continue
            if index.get("default"):
                self.defaults.add(location)
            else:
                self.extras.add(location)
        for section in (settings, settings.get("pip", {})):
            if url := section.get("index-url"):
                self.defaults.add(_normalize_location(url, directory))
            for url in section.get("extra-index-url", ()):
                self.extras.add(_normalize_location(url, directory))
            for url in section.get("find-links", ()):
                self.links.add(_normalize_location(url, directory))


class PackageOrigins:
    """The source of each package of a resolution, as far as this machine can know it."""

    def __init__(self, contents: Contents, uv: Uv) -> None:
        self._contents = contents
        self._uv = uv
        self._indexes = _read_machine_indexes()
        self._traced: set[str] = set()
        self._private: dict[str, str] = {}

    def is_private(self, name: str) -> bool:
        return name in self._private

    def add_lock(self, locked: Mapping[str, Any], directory: Path) -> None:
        for package in locked.get("package", ()):
            if registry := package.get("source", {}).get("registry"):
                self._add(package["name"], _normalize_location(registry, directory))

    def add_annotations(self, output: str, directory: Path) -> None:
        """Add the sources that uv has noted in a requirements.txt."""
        for name, url in _ANNOTATED_PIN.findall(output.replace("\\\n", " ")):
            self._add(name, _normalize_location(url, directory))

    def check(self, directory: Path) -> None:
        """Raise PrivatePackage if agents could take another package for one of the pins.

        Args:
            directory: The directory whose settings apply to the installed packages.
        """
        ambiguous = {
            name: pin
            for name, pins in self._contents.pins.items()
            for pin in pins
            if _is_ambiguous(pin)
        }
        untraced = {name: pin for name, pin in ambiguous.items() if name not in self._traced}
        if ambiguous:
            self._contents.depend_on("index settings", directory)
        if untraced:
            self._trace_installed(untraced, directory)
        refused = sorted(ambiguous.keys() & self._private.keys())
        if refused:
            listing = ", ".join(f"{name} (from {self._private[name]})" for name in refused)
            raise PrivatePackage(
                f"requirements: no hash is known for {listing}, so agents could install a public"
                " package of the same name instead. Download the wheel and depend on that file (uv"
                " add ./FILE.whl, or pip install ./FILE.whl), so that it is sent with the job. If"
                " the agents have this source, use a uv.lock with hashes; if they share your"
                ' interpreter, set requirements to "none"'
            )

    def _add(self, name: str, location: str) -> None:
        name = normalize_name(name)
        self._traced.add(name)
        if location not in self._indexes.defaults:
            self._private[name] = location

    def _trace_installed(self, pins: Mapping[str, Pin], directory: Path) -> None:
        """Find where the settings would take packages from, since installers record no index."""
        self._read_project_settings(directory)
        indexes = self._indexes
        pages = {link for link in indexes.links if "://" in link}
        unassigned = {name: pin for name, pin in pins.items() if not self.is_private(name)}
        hashes: dict[str, set[str]] = {}
        for link in indexes.links - pages:
            for requirement, path in _list_files(Path(link)):
                name = requirement.partition("==")[0]
                if name in unassigned and str(pins[name]) == requirement:
                    self._add(name, link)
                    hashes.setdefault(name, set()).add(_hash_file(path))
        self._contents.depend_on("text", directory / REQUIREMENTS)
        options = _SOURCE_OPTION.findall(os.path.expandvars(read_text(directory / REQUIREMENTS)))
        has_other_sources = bool(options or (indexes.extras | pages) - indexes.defaults)
        unlocated = {name: pin for name, pin in pins.items() if not self.is_private(name)}
        is_refused = len(unassigned) < len(pins)
        if has_other_sources and unlocated and not is_refused:
            flags = [f"{flag}={url}" for flag, url in options]
            hashes |= self._query_indexes(unlocated, flags, directory)
        # A further source often has copies of public packages, as that of PyTorch does.
        public = self._find_public_hashes([str(pins[name]) for name in hashes], directory)
        for name, found in hashes.items():
            if found and found <= public.get(name, set()):
                self._private.pop(name, None)

    def _read_project_settings(self, directory: Path) -> None:
        assigned: list[tuple[str, str]] = []
        for parent in (directory, *directory.parents):
            settings = read_toml(parent / PYPROJECT).get("tool", {}).get("uv", {})
            self._indexes.add_settings(settings, parent)
            self._indexes.add_settings(read_toml(parent / "uv.toml"), parent)
            assigned += _list_assigned_indexes(settings)
        for name, index in assigned:
            self._add(name, self._indexes.named.get(index, index))

    def _query_indexes(
        self, pins: Mapping[str, Pin], options: list[str], directory: Path
    ) -> dict[str, set[str]]:
        """Add the sources of these pins, and return the hashes of those from further indexes."""
        try:
            output = self._uv.locate(map(str, pins.values()), options, directory)
        except Unsatisfiable as error:
            # The packages are installed, so this is no conflict of the user's requirements.
            raise CannotDescribe(error.reason) from None
        self.add_annotations(output, directory)
        # uv may download a file to hash it, so it is asked only for the hashes that are needed.
        private = [str(pin) for name, pin in pins.items() if self.is_private(name)]
        if not private:
            return {}
        try:
            return _parse_hashes(self._uv.locate(private, [*options, _WITH_HASHES], directory))
        except (CannotDescribe, Unsatisfiable):
            return {}  # The packages remain private.

    def _find_public_hashes(self, pins: list[str], directory: Path) -> dict[str, set[str]]:
        """Return the hashes of those pins that the default index is known to have."""
        if not pins:
            return {}
        try:
            return _parse_hashes(self._uv.locate(pins, [_WITH_HASHES], directory, is_public=True))
        except CannotDescribe:
            return {}
        except Unsatisfiable:
            if len(pins) == 1:
                return {}
        # One missing package fails the whole query.
        middle = len(pins) // 2
        first_half = self._find_public_hashes(pins[:middle], directory)
        return first_half | self._find_public_hashes(pins[middle:], directory)


def _parse_hashes(output: str) -> dict[str, set[str]]:
    """Return the hashes of each package in a requirements.txt from uv."""
    found = {}
    for line in output.replace("\\\n", " ").splitlines():
        requirement, *hashes = map(str.strip, line.split("--hash="))
        if hashes:
            found[normalize_name(requirement.partition("==")[0])] = set(hashes)
    return found


def _hash_file(path: Path) -> str:
    with path.open("rb") as file:
        return f"sha256:{file_digest(file, 'sha256').hexdigest()}"


def _is_ambiguous(pin: Pin) -> bool:
    """Return whether a public package could satisfy a pin. PyPI has no versions like 2.1+cpu."""
    has_local_version = "+" in str(pin.requirement.specifier)
    return not (pin.hashes or pin.requirement.url or has_local_version)


def _read_machine_indexes() -> _Indexes:
    directory = Path.cwd()
    indexes = _Indexes()
    indexes.add_settings(parse_toml(read_uv_settings(os.environ), Path("uv.toml")), directory)
    variables = index_variables(os.environ)
    for variable, separator, locations in (
        ("UV_DEFAULT_INDEX", None, indexes.defaults),
        ("UV_INDEX_URL", None, indexes.defaults),
        ("UV_INDEX", None, indexes.extras),
        ("UV_EXTRA_INDEX_URL", None, indexes.extras),
        ("UV_FIND_LINKS", ",", indexes.links),
    ):
        for entry in filter(None, variables.get(variable, "").split(separator)):
            url = re.sub(r"^[\w.-]+=", "", entry)  # An index may be given as NAME=URL.
            locations.add(_normalize_location(url, directory))
    return indexes


def _list_assigned_indexes(settings: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each package for which `tool.uv.sources` names an index, with that name."""
    for name, declared in settings.get("sources", {}).items():
        sources = declared if isinstance(declared, list) else [declared]
        for source in sources:
            if "index" in source:
                yield name, source["index"]


def _list_files(directory: Path) -> Iterator[tuple[str, Path]]:
    """Yield `name==version` and the path of each wheel and source distribution in a directory."""
    for file in directory.glob("*-*.whl"):
        name, version, *_ = file.name.split("-")
        yield f"{normalize_name(name)}=={version}", file
    for file in directory.glob("*-*.tar.gz"):
        name, _, version = file.name.removesuffix(".tar.gz").rpartition("-")
        yield f"{normalize_name(name)}=={version}", file


def _normalize_location(location: str, directory: Path) -> str:
    """Return an absolute path, or a URL without credentials."""
    url = urlsplit(location)
    if url.scheme in ("", "file"):
        return os.path.realpath(directory / unquote(url.path))
    host = url.netloc.rpartition("@")[2].lower()
    return f"{url.scheme}://{host}{url.path.rstrip('/')}"
