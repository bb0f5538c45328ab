"""Fixtures for the tests of the library and the command line."""

from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path

import pytest

from tests.harness.clients.served_cluster import ServedCluster


@pytest.fixture(name="served")
def _served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServedCluster]:
    """A cluster that `trimast.jobs` and the commands for logs connect to."""
    with closing(ServedCluster(tmp_path)) as cluster:
        for module in ("job", "calls.parallel_map"):
            monkeypatch.setattr(f"trimast.jobs.{module}.connect", lambda _: cluster.client)
        for module in ("logs", "commands", "attempts", "results", "retry", "versions"):
            opened = nullcontext(cluster.client)
            monkeypatch.setattr(f"trimast.cli.job.{module}.open_jobs", lambda *_, o=opened, **__: o)
        yield cluster
