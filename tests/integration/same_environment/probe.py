"""Prints what a program sees. Each project has a copy of this file in its top directory."""

import hashlib
import json
import os
import shutil
import sys
from collections.abc import Iterable, Iterator
from importlib import metadata, util
from pathlib import Path

PREFIX = "probe: "
_OWN_PACKAGES = ("lab", "shared")
_INSTALLERS = ("pip", "setuptools", "wheel")
_TOOL_DIRECTORIES = (".git", ".venv", "__pycache__", ".egg-info", ".pdm-build")


def observe(_: object = None) -> dict[str, str]:
    """Return facts by keys of the form "KIND NAME", such as "package six"."""
    root = Path(__file__).resolve().parent
    facts = {
        "directory .": os.path.relpath(Path.cwd(), root),
        "interpreter Python": f"{sys.version_info.major}.{sys.version_info.minor}",
        "script lab": str(shutil.which("lab-tool") is not None),
    }
    for distribution in metadata.distributions():
        name = distribution.name.lower().replace("_", "-")
        if name not in _INSTALLERS:
            facts.setdefault(f"package {name}", _describe_package(distribution))
    for name in _OWN_PACKAGES:
        facts[f"module {name}"] = _describe_module(name, root)
    for path in _list_files(root):
        digest = _digest([path] if path.stat().st_size else [])  # A placeholder must not be read.
        facts[f"file {path.relative_to(root)}"] = f"{digest} {os.access(path, os.X_OK)}"
    return facts


def _describe_package(distribution: metadata.Distribution) -> str:
    """Return the version and a digest of the code, which tells a package from its namesake."""
    if distribution.name in _OWN_PACKAGES:
        return distribution.version
    modules = [file for file in distribution.files or () if file.suffix == ".py"]
    return f"{distribution.version} {_digest(Path(file.locate()) for file in sorted(modules))}"


def _describe_module(name: str, root: Path) -> str:
    spec = util.find_spec(name)
    if spec is None or spec.origin is None:
        return "missing"
    path = Path(spec.origin).resolve()
    if path.is_relative_to(root) and "site-packages" not in path.parts:
        return f"{_digest([path])} at {path.relative_to(root)}"
    return f"{_digest([path])} outside the project"


def _list_files(directory: Path) -> Iterator[Path]:
    for path in directory.iterdir():
        if path.is_file():
            yield path
        elif path.is_dir() and not path.name.endswith(_TOOL_DIRECTORIES):
            yield from _list_files(path)


def _digest(paths: Iterable[Path]) -> str:
    return hashlib.sha256(b"".join(map(Path.read_bytes, paths))).hexdigest()[:12]


def report(facts: dict[str, str]) -> None:
    sys.stdout.write(f"{PREFIX}{json.dumps(facts)}\n")


def main() -> None:
    report(observe())


if __name__ == "__main__":
    main()
