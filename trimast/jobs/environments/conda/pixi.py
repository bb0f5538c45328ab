"""Reads the default environment of a pixi.lock, and compares it with its manifest."""

import re
from collections.abc import Mapping
from itertools import chain
from pathlib import Path
from typing import Any, NoReturn
from urllib.parse import parse_qsl, urlsplit

import rattler
from packaging.requirements import Requirement
from rattler.exceptions import ParseCondaLockError

from trimast.jobs.environments.conda.packages import PLATFORM, CondaPackages, from_rattler
from trimast.jobs.environments.contents import Contents
from trimast.jobs.environments.credentials import redact
from trimast.jobs.environments.declarations import (
    PIXI_MANIFEST,
    PYPROJECT,
    CannotDescribe,
    normalize_name,
    read_pixi_manifest,
    read_toml,
)


class PixiLock:
    """A lock that is up to date. The constructor raises CannotDescribe for any other.

    Attributes:
        pylock: Its PyPI packages, in the form of a pylock.toml.
    """

    def __init__(self, path: Path, contents: Contents) -> None:
        contents.depend_on("text", path, path.with_name(PIXI_MANIFEST), path.with_name(PYPROJECT))
        self._path = path
        records, pypi_packages = _read_lock(path)
        self._records = {record.name.normalized: record for record in records}
        self._pypi_packages = {normalize_name(package.name): package for package in pypi_packages}
        self._tables = _list_tables(read_pixi_manifest(path.parent))
        self.packages: CondaPackages = from_rattler(records, self._read_variables(contents))
        self.pylock = {"packages": list(map(_to_pylock, pypi_packages))}
        self._check_conda_packages()
        self._check_pypi_packages()

    def _merge(self, key: str) -> dict[str, Any]:
        return {name: value for table in self._tables for name, value in table.get(key, {}).items()}

    def _read_variables(self, contents: Contents) -> dict[str, str]:
        variables: dict[str, str] = {}
        omitted = []
        for activation in (table.get("activation", {}) for table in self._tables):
            omitted += activation.get("scripts", ())
            for name, value in activation.get("env", {}).items():
                if "$" in value:
                    variables.pop(name, None)
                    omitted.append(name)
                else:
                    variables[name] = value
        if omitted:
            contents.warnings.append(
                f"the job lacks a part of pixi's [activation]: {', '.join(omitted)}; pass such"
                " variables with --env"
            )
        return variables

    def _check_conda_packages(self) -> None:
        declared = self._merge("host-dependencies") | self._merge("build-dependencies")
        declared |= self._merge("dependencies")
        for name, value in declared.items():
            table = value if isinstance(value, dict) else {"version": value}
            spec = f"{name} {table.get('version', '*')} {table.get('build', '')}".strip()
            record = self._records.get(name.lower())
            if record is None or not rattler.MatchSpec(spec).matches(record):
                self._refuse(f"it lacks {spec}")
        # pixi adds Python itself, for `requires-python`.
        pending = ["python", *map(str.lower, declared)]
        unneeded = dict(self._records)
        while pending:
            if record := unneeded.pop(pending.pop(), None):
                specs = chain(record.depends, *record.extra_depends.values())
                pending += [re.split(r"[^\w.-]", spec)[0] for spec in specs]
        if unneeded:
            self._refuse(f"nothing needs {min(unneeded)}")

    def _check_pypi_packages(self) -> None:
        requirements: list[Requirement] = []
        if not self._path.with_name(PIXI_MANIFEST).is_file():
            project = read_toml(self._path.with_name(PYPROJECT)).get("project", {})
            requirements += map(Requirement, project.get("dependencies", ()))
        for name, value in self._merge("pypi-dependencies").items():
            version = value.get("version", "*") if isinstance(value, dict) else value
            requirements.append(Requirement(name if version == "*" else f"{name}{version}"))
        for requirement in requirements:
            name = normalize_name(requirement.name)
            if name in self._pypi_packages:
                version = self._pypi_packages[name].version
            elif requirement.marker is not None:
                continue  # It may be for another platform.
            else:
                version = self.packages.versions.get(name) or self.packages.distributions.get(name)
            allowed = requirement.specifier
            if version is None or (allowed and not allowed.contains(version, prereleases=True)):
                self._refuse(f"it lacks {name}{allowed}")

    def _refuse(self, reason: str) -> NoReturn:
        raise CannotDescribe(f"{self._path} is out of date: {reason}; run: pixi lock")


def _read_lock(path: Path) -> tuple[list[rattler.RepoDataRecord], list[rattler.PypiLockedPackage]]:
    try:
        lock = rattler.LockFile.from_path(path)
    except ParseCondaLockError as error:
        raise CannotDescribe(redact(f"cannot read {path}: {error}; run: pixi lock")) from None
    environment = lock.default_environment()
    names = sorted(name for name, locked in lock.environments() if locked.platforms())
    if names and "default" not in names:
        raise CannotDescribe(
            f"jobs get the default environment, but {path} has only {', '.join(names)}; list the"
            " same features as `default` under [environments], and run: pixi lock"
        )
    if environment is None:
        raise CannotDescribe(f"{path} has no default environment; run: pixi lock")
    for platform in environment.platforms():
        if str(platform.subdir) == PLATFORM:
            records = environment.conda_repodata_records_for_platform(platform)
            return records or [], environment.pypi_packages_for_platform(platform) or []
    raise CannotDescribe(f"{path} is not for Linux; run: pixi workspace platform add {PLATFORM}")


def _list_tables(manifest: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the tables that apply to the default environment. Later ones take precedence."""
    default = manifest.get("environments", {}).get("default", {})
    if isinstance(default, list):
        default = {"features": default}
    features = [] if default.get("no-default-feature") else [manifest]
    # In pixi, the first feature wins, and within a feature the last target.
    names = reversed(default.get("features", ()))
    features += [manifest.get("feature", {}).get(name, {}) for name in names]
    tables = []
    for feature in features:
        tables.append(feature)
        for name, target in feature.get("target", {}).items():
            if name in ("unix", "linux", PLATFORM):
                tables.append(target)
    return tables


def _to_pylock(package: rattler.PypiLockedPackage) -> dict[str, Any]:
    entry: dict[str, Any] = {"name": package.name, "version": package.version}
    location = package.location.removeprefix("direct+")
    if "://" not in location:
        return entry | {"directory": {"path": location}}
    if location.startswith("git+"):
        url = urlsplit(location.removeprefix("git+"))
        repository = url._replace(query="", fragment="").geturl()
        vcs = {"type": "git", "url": repository, "commit-id": url.fragment}
        vcs["subdirectory"] = dict(parse_qsl(url.query)).get("subdirectory", "")
        return entry | {"vcs": vcs}
    hashes = {}
    if package.hashes is not None and package.hashes.sha256:
        hashes["sha256"] = package.hashes.sha256.hex()
    file = {"url": location, "hashes": hashes}
    if urlsplit(location).path.endswith(".whl"):
        return entry | {"wheels": [file]}
    return entry | {"sdist": file}
