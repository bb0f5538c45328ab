"""Releases of the chart. Only `python -m tests.kubernetes` collects these tests."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.kubernetes.cluster import LOGS_VARIABLE
from tests.harness.kubernetes.release import Release, open_release

# Anywhere else, kubectl would drain the nodes of the developer's own cluster.
if LOGS_VARIABLE not in os.environ:
    collect_ignore_glob = ["test_*.py"]


@pytest.fixture
def release(tmp_path: Path) -> Iterator[Release]:
    with open_release(tmp_path) as release:
        yield release


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Release]:
    """Return a running release, which each test of the module leaves healthy."""
    with open_release(tmp_path_factory.mktemp("installed")) as release:
        release.install()
        yield release
