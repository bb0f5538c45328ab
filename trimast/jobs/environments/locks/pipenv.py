"""Reads a Pipfile.lock, which lists the packages of each group, so no tool has to select them."""

import json
import os
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from trimast.jobs.environments.declarations import (
    PIPFILE,
    CannotDescribe,
    DependencySelection,
    normalize_name,
    read_text,
    read_toml,
)

_SETTINGS: Final = ("source", "requires", "scripts", "pipfile", "pipenv")
_SECTION_IN_LOCK: Final = {"packages": "default", "dev-packages": "develop"}


def read_pipenv_lock(lock: Path, selection: DependencySelection) -> dict[str, Any]:
    """Return what `pipenv sync` would install. Raises CannotDescribe."""
    sections = json.loads(read_text(lock))
    meta = sections.pop("_meta")
    pipfile = lock.with_name(PIPFILE)
    if pipfile.is_file() and not _is_fresh(read_toml(pipfile), meta):
        raise CannotDescribe(f"{lock} is out of date; run: pipenv lock")
    groups = {normalize_name(name): section for name, section in sections.items()}
    groups.setdefault("dev", groups.get("develop", {}))
    entries: dict[str, Any] = {}
    for group in (*selection.groups, "default"):  # As in Pipenv, the default group wins.
        entries |= groups.get(group, {})
    requires = meta.get("requires", {})
    python = requires.get("python_version") or requires.get("python_full_version", "")
    if python[:1].isdecimal():
        minor_version = ".".join(python.split(".")[:2])
        python = f"=={minor_version}.*"
    indexes = {source.get("name"): source["url"] for source in meta["sources"]}
    return {
        "requires-python": python,
        "dependency-groups": sorted(groups),
        "packages": [_describe_package(name, entry, indexes) for name, entry in entries.items()],
    }


def _is_fresh(pipfile: Mapping[str, Any], meta: Mapping[str, Any]) -> bool:
    """Compare the hash of `plette.Pipfile.get_hash`. Newer releases normalize the names first."""
    sources = pipfile.get("source", meta["sources"])
    settings = {"sources": sources, "requires": pipfile.get("requires", {})}
    for spell in (str, normalize_name):
        content = {"_meta": settings, "default": {}, "develop": {}}
        for section in pipfile.keys() - _SETTINGS:
            packages = {spell(name): value for name, value in pipfile[section].items()}
            content[_SECTION_IN_LOCK.get(section, section)] = packages
        text = json.dumps(content, sort_keys=True, separators=(",", ":"))
        if sha256(text.encode()).hexdigest() == meta["hash"]["sha256"]:
            return True
    return False


def _describe_package(
    name: str, entry: Mapping[str, Any], indexes: Mapping[str, str]
) -> dict[str, Any]:
    package = {"name": normalize_name(name), "marker": entry.get("markers", "")}
    hashes = [dict([digest.split(":")]) for digest in entry.get("hashes", ())]
    source = {key: entry[key] for key in entry.keys() & {"subdirectory"}}
    location = os.path.expandvars(entry.get("git") or entry.get("file") or entry.get("path", ""))
    if "git" in entry:
        url = location.removeprefix("git+")
        package["vcs"] = {**source, "type": "git", "url": url, "commit-id": entry["ref"]}
    elif "://" in location:
        package["archive"] = {**source, "url": location, "hashes": next(iter(hashes), {})}
    elif location.endswith((".whl", ".tar.gz", ".zip")):
        package["archive"] = {**source, "path": location, "hashes": next(iter(hashes), {})}
    elif location:
        package["directory"] = {**source, "path": location}
    else:
        package["version"] = entry["version"].lstrip("=")
        first_index = next(iter(indexes.values()))
        package["index"] = os.path.expandvars(indexes.get(entry.get("index", ""), first_index))
        package["wheels"] = [{"hashes": digest} for digest in hashes]
    return package
