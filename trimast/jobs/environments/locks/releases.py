"""Makes a resolution agree with the releases that locks and requirements files have recorded."""

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from packaging.utils import canonicalize_version

from trimast.jobs.environments.declarations import (
    PIPFILE,
    CannotDescribe,
    normalize_name,
    read_text,
    read_toml,
)


class RecordedReleases:
    """The versions in locks, also those of extras that are not selected, and all known hashes."""

    def __init__(self) -> None:
        self._locked: set[tuple[str, str]] = set()
        self._hashes: dict[tuple[str, str], set[str]] = {}

    def add_lock(self, lock: Path) -> None:
        if lock.stem == PIPFILE:
            sections = json.loads(read_text(lock))
            del sections["_meta"]
            for section in sections.values():
                for name, entry in section.items():
                    version = entry.get("version", "").lstrip("=")
                    self._add_locked(name, version, entry.get("hashes", ()))
            return
        locked = read_toml(lock)
        for package in locked.get("package") or locked.get("packages", ()):
            # A directory may have changed its version since.
            if files := package.get("files") or _list_files(package):
                self._add_locked(package["name"], package.get("version"), map(_find_hash, files))

    def add_requirements_file(self, path: Path) -> None:
        """Add the hashes of a file, which `uv pip compile` replaces by those of the index."""
        for line in read_text(path).replace("\\\n", " ").splitlines():
            requirement, *hashes = line.partition("#")[0].split("--hash")
            name, _, version = requirement.partition(";")[0].partition("==")
            digests = [digest.strip("= \t") for digest in hashes]
            self._add_hashes(name.partition("[")[0].strip(), version.strip(), digests)

    def format_constraints(self) -> str:
        """Return a constraints file with the packages that are locked in only one version."""
        counts = Counter(name for name, _ in self._locked)
        del counts["trimast"]  # The running Trimast stands in for the locked one.
        unique = sorted(release for release in self._locked if counts[release[0]] == 1)
        return "".join(f"{name}=={version}\n" for name, version in unique)

    def restrict(self, package: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return an entry of a pylock.toml with only the recorded files. Raises CannotDescribe."""
        version = package.get("version", "")
        hashes = self._hashes.get((package["name"], canonicalize_version(version)))
        if not hashes or not any(map(_find_hash, _list_files(package))):
            return package
        wheels = [file for file in package.get("wheels", ()) if _find_hash(file) in hashes]
        restricted = {**package, "wheels": wheels}
        if "sdist" in package and _find_hash(package["sdist"]) not in hashes:
            del restricted["sdist"]
        if not _list_files(restricted):
            raise CannotDescribe(
                f"no file of {package['name']} {version} on the index has a recorded hash; name the"
                " index that has it, select it with --extra or --group, or lock again"
            )
        return restricted

    def _add_locked(self, name: str, version: str | None, hashes: Iterable[str]) -> None:
        if version:
            self._locked.add((normalize_name(name), version))
            self._add_hashes(name, version, hashes)

    def _add_hashes(self, name: str, version: str, hashes: Iterable[str]) -> None:
        release = (normalize_name(name), canonicalize_version(version))
        known = self._hashes.setdefault(release, set())
        known.update(digest for digest in hashes if digest.startswith("sha256:"))


def _list_files(package: Mapping[str, Any]) -> list[Any]:
    return list(filter(None, [package.get("sdist"), *package.get("wheels", ())]))


def _find_hash(file: Mapping[str, Any]) -> str:
    """Return the hash of a file in any lock as `algorithm:digest`, or "" if it has none."""
    if digest := file.get("hashes", {}).get("sha256"):
        return f"sha256:{digest}"
    return str(file.get("hash", ""))
