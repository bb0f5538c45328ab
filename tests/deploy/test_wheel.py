"""The wheel works beside modules that have the names of ours or of the standard library."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from setup import PLUGINS
from tests.harness.wheel import install_wheel, site_packages
from trimast.model.version import VERSION

IMPORT_ALL = """
import importlib, pkgutil, protos, trimast
assert protos.OWNER == "someone else"
for module in pkgutil.walk_packages(trimast.__path__, "trimast."):
    if not module.name.endswith("__main__"):
        try:
            importlib.import_module(module.name)
        except ImportError as error:
            assert "pip install 'trimast[" in str(error), error  # An adapter lacks its extra.
"""
GREET = "env | grep PYTHONPATH; echo hello"
"""A script that prints only its greeting, unless the task has inherited PYTHONPATH."""


def add_shadowing_modules(directory: Path) -> None:
    """Add modules that fail when imported, as outdated backports of the standard library do."""
    for name in ("agent", "dataclasses", "enum", "master", "pathlib", "random", "typing"):
        (directory / f"{name}.py").write_text(f"raise ImportError('the wrong {name}')")


def run(*command: str | Path, cwd: str | Path = "/") -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return `bin` of an environment with the wheel and with packages whose names clash."""
    environment = install_wheel(tmp_path_factory)
    packages = site_packages(environment)
    packages.joinpath("protos").mkdir()
    packages.joinpath("protos", "__init__.py").write_text('OWNER = "someone else"')
    add_shadowing_modules(packages)
    return environment / "bin"


def test_only_trimast_and_its_plugins_are_installed_at_the_top_level(programs: Path) -> None:
    [installed] = programs.parent.glob("lib/python*/site-packages")
    names = {path.name for path in installed.iterdir() if path.suffix == ""}
    plugins = {path.name for path in (Path(__file__).parents[2] / PLUGINS).iterdir()}
    assert names - {"__pycache__"} == {"protos", "trimast", *plugins} - {"__pycache__"}
    assert not (installed / "hydra_plugins" / "__init__.py").exists()  # It is a shared namespace.


def test_every_module_can_be_imported(programs: Path) -> None:
    run(programs / "python", "-I", "-W", "ignore", "-c", IMPORT_ALL)


@pytest.fixture
def cluster(programs: Path, tmp_path: Path) -> Iterator[Path]:
    add_shadowing_modules(tmp_path)
    directory = tmp_path / "cluster"
    sizes = ("--masters", "1", "--agents", "1")
    run(programs / "trimast", "up", *sizes, "--dir", directory, cwd=tmp_path)
    yield directory
    run(programs / "trimast", "down", "--delete", "--dir", directory, cwd=tmp_path)


def test_an_installed_cluster_runs_a_task(programs: Path, cluster: Path) -> None:
    output = run(programs / "trimast", "run", "--dir", cluster, "--", "sh", "-c", GREET)
    assert output == "hello\n"
    assert f"trimast {VERSION}" in run(programs / "trimast", "--version")
    assert "Usage" in run(programs / "trimast", "master", "--help", cwd=cluster.parent)
