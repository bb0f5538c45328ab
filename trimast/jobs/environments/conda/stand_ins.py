"""Makes uv treat the Python packages of conda as installed, as pip does in a conda environment."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from packaging.version import InvalidVersion, Version

from trimast.jobs.environments.conda.packages import CondaPackages
from trimast.jobs.environments.declarations import ConflictingUrls, Unsatisfiable
from trimast.jobs.environments.wheels import write_wheel
from trimast.process import uv_messages


def resolve_around(
    conda: CondaPackages | None, resolve: Callable[[list[str]], dict[str, Any]], temporary: Path
) -> dict[str, Any]:
    """Return a pylock.toml with the packages that conda lacks, or has in an unsuitable version.

    Args:
        resolve: Runs uv with further options.
    """
    if conda is None:
        return resolve([])
    stand_ins = _write_stand_ins(conda.distributions, temporary)
    constraints = temporary / "conda.txt"
    while True:
        constraints.write_text("".join(stand_ins.values()), encoding="utf-8")
        try:
            lock = resolve(["--constraints", str(constraints)])
        except (ConflictingUrls, Unsatisfiable) as error:
            contradicted = stand_ins.keys() & uv_messages.list_words(error.reason)
            if not contradicted:
                raise
            for name in contradicted:
                del stand_ins[name]
        else:
            added = [entry for entry in lock.get("packages", ()) if entry["name"] not in stand_ins]
            return lock | {"packages": added}


def _write_stand_ins(versions: Mapping[str, str], directory: Path) -> dict[str, str]:
    """Write a wheel without files or dependencies for each package, and return its constraint."""
    constraints = {}
    for name, version in versions.items():
        with suppress(InvalidVersion):
            metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {Version(version)}\n"
            wheel = write_wheel(metadata, {})
            path = directory / wheel.filename
            path.write_bytes(wheel.data)
            constraints[name] = f"{name} @ {path.as_uri()}\n"
    return constraints
