"""Keeps the cloud settings of the developer away from the tests of stores."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import start_cluster
from tests.harness.company_ca import ROOT
from tests.harness.programs.scripted_bucket import ScriptedBucket, scripted_bucket
from trimast.stores import result_store

__all__ = ["start_cluster"]


@pytest.fixture(autouse=True)
def _empty_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in list(os.environ):
        if name.startswith(("AWS_", "AZURE_", "GOOGLE_", "SSL_")) or "_proxy" in name.lower():
            monkeypatch.delenv(name)
    (tmp_path / "system.pem").write_bytes(ROOT.pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "system.pem"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedBucket]:
    """A server that the AWS variables name, and to which no request is repeated."""
    monkeypatch.setattr(result_store, "_RETRIES", {"max_retries": 0})
    with scripted_bucket() as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL", server.url)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "variable")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        yield server
