"""Errors of the worker if an agent lacks modules."""

import sys

import pytest

from trimast.jobs.calls.worker import explain_import_error


@pytest.mark.parametrize(
    ("name", "paths", "told"),
    [
        ("cloudpickle", ["/usr/lib/none"], f"{sys.executable} has no cloudpickle: install it"),
        ("mine", ["/usr/lib/none"], "No module named 'mine'"),
        ("mine", ["/usr/lib", "/tmp/no/venv"], "so they cannot see /tmp/no/venv: keep your"),
    ],
)
def test_the_remedy_is_named(name: str, paths: list[str], told: str) -> None:
    error = ModuleNotFoundError(f"No module named {name!r}", name=name)
    assert told in explain_import_error(error, paths)


def test_in_a_built_environment_the_remedy_is_a_dependency(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TRIMAST_PYTHON", sys.executable)
    assert "`requirements`" in explain_import_error(ImportError("mine"), ["/tmp/no/venv"])
