"""Every test here runs in a small project, with an index and a cache of its own."""

from pathlib import Path

import pytest

from tests.harness.clients.python_projects import enter_project


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    return enter_project(tmp_path, monkeypatch)
