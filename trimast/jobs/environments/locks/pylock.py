"""Selects from a pylock.toml, and finds the machines that it suits. Source: PEP 751.

`packaging.pylock` and uv select for one machine, whereas agents must still evaluate the markers.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from packaging.markers import Marker
from packaging.requirements import Requirement

from trimast.jobs.environments.declarations import (
    PYPROJECT,
    CannotDescribe,
    DependencySelection,
    normalize_name,
    read_toml,
)

_OPERAND: Final = r'("[^"]{0,99}"|[a-z_]{1,40})'
_COMPARISON: Final = re.compile(rf"{_OPERAND} (not in|in|[<>=!~]{{1,3}}) {_OPERAND}")
_CONSTANTS: Final = {True: 'python_version >= "3"', False: 'python_version < "3"'}
"""Markers have no literals for true and false."""
_LINUX: Final = {"sys_platform": "linux", "platform_system": "Linux", "os_name": "posix"}
_INTERPRETER_ABI: Final = re.compile(r"-cp3[0-9]{1,2}-cp3([0-9]{1,2})[mt]?-")


def read_pylock(lock: Path, selection: DependencySelection) -> dict[str, Any]:
    """Return the selected packages of a pylock.toml. Raises CannotDescribe."""
    locked = read_toml(lock)
    if not str(locked.get("lock-version")).startswith("1."):
        raise CannotDescribe(f"{lock} must have a lock-version of 1.x; write it again")
    groups = set(selection.groups)
    # These stand for the project's own dependencies, so they cannot be left out.
    groups.update(map(normalize_name, locked.get("default-groups", ())))
    chosen = {"extras": set(selection.extras), "dependency_groups": groups}
    packages = []
    for package in locked.get("packages", ()):
        marker = _apply_selection(package.get("marker", ""), chosen)
        if marker is not None:
            packages.append({**package, "marker": marker})
    if lock.name == "pylock.toml":  # A named lock may have another purpose than the project.
        _check_fresh(lock, packages)
    pythons = [locked.get("requires-python", "")]
    pythons += [_find_python_range(lock, package) for package in packages]
    return {**locked, "packages": packages, "requires-python": ",".join(filter(None, pythons))}


def may_hold_on_linux(marker: str) -> bool:
    """Return whether a marker holds for some agent, whatever its processor and its Python."""

    def assume(comparison: re.Match[str]) -> str:
        return comparison[0] if comparison[1] in _LINUX else _CONSTANTS[True]

    return not marker or Marker(_COMPARISON.sub(assume, str(Marker(marker)))).evaluate(_LINUX)


def _apply_selection(marker: str, chosen: Mapping[str, set[str]]) -> str | None:
    """Return a marker without extras and groups, or None if it can no longer hold."""
    if not marker:
        return ""

    def substitute(other_comparisons: str | None) -> str:
        def replace(comparison: re.Match[str]) -> str:
            name, operator, variable = comparison.groups()
            if variable not in chosen:
                return other_comparisons or comparison[0]
            is_chosen = normalize_name(name.strip('"')) in chosen[variable]
            return _CONSTANTS[is_chosen == (operator == "in")]

        return _COMPARISON.sub(replace, str(Marker(marker)))

    # Markers have no negation, so these two extremes bound the result on every machine.
    if not Marker(substitute(_CONSTANTS[True])).evaluate():
        return None
    if Marker(substitute(_CONSTANTS[False])).evaluate():
        return ""
    return substitute(None)


def _check_fresh(lock: Path, packages: list[dict[str, Any]]) -> None:
    """Compare the lock with the project's dependencies, since it records no hash of them."""
    project = read_toml(lock.with_name(PYPROJECT)).get("project", {})
    for requirement in map(Requirement, project.get("dependencies", ())):
        if requirement.marker and not requirement.marker.evaluate(_LINUX):
            continue
        name = normalize_name(requirement.name)
        versions = [package.get("version") for package in packages if package["name"] == name]
        allows = requirement.specifier.contains
        if not any(version is None or allows(version, prereleases=True) for version in versions):
            raise CannotDescribe(
                f"{lock} lacks {name} as {PYPROJECT} requires it; write it again (pip lock .)"
            )


def _find_python_range(lock: Path, package: Mapping[str, Any]) -> str:
    """Return the versions that the wheels of a package need. `pip lock` does not record them."""
    wheels = package.get("wheels", ())
    if not wheels or package["marker"] or "sdist" in package:
        return ""
    names = [wheel.get("name") or wheel.get("url") or wheel["path"] for wheel in wheels]
    usable = [name for name in names if name.endswith("-any.whl") or "linux" in name]
    if not usable:
        raise CannotDescribe(
            f"{lock} has no file of {package['name']} for Linux; write it on Linux, or with: uv pip"
            f" compile --universal -o {lock.name} FILE"
        )
    minors = [int(abi[1]) for name in usable if (abi := _INTERPRETER_ABI.search(name))]
    if len(minors) < len(usable):
        return ""
    return f">=3.{min(minors)},<3.{max(minors) + 1}"
