"""Servers do not load what only terminals and browsers need."""

import os
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.harness.import_budgets import check_import_budget
from trimast.auth.authority import Authority


def printed_by(program: str, **variables: str) -> str:
    command = [sys.executable, "-c", program]
    environment = {**os.environ, **variables}
    done = subprocess.run(command, capture_output=True, text=True, check=True, env=environment)
    return done.stdout


@pytest.mark.parametrize("process", ["agent", "master"])
def test_servers_import_little(process: str) -> None:
    loaded = check_import_budget(process, f"import trimast.{process}.__main__")
    assert not loaded & {"cryptography", "psutil", "rich.console"}


@pytest.mark.parametrize("process", ["agent", "master"])
def test_servers_collect_no_garbage_during_their_imports(process: str) -> None:
    program = (
        "import gc, trimast.process.lean_imports\n"
        "gc.callbacks.append(print)\n"
        f"import trimast.{process}.__main__\n"
        "gc.callbacks.clear()"
    )
    assert printed_by(program) == ""


def test_certificate_authorities_are_loaded_only_on_demand(tmp_path: Path) -> None:
    file = tmp_path / "authority"
    file.write_bytes(Authority.create("c", now=datetime.now(UTC), days=1).certificate_pem)
    program = (
        "import trimast.process.lean_imports, os, ssl, aiohttp.connector\n"
        "for context in aiohttp.connector._SSL_CONTEXT_VERIFIED, ssl.create_default_context():\n"
        "    print(context.cert_store_stats()['x509_ca'])\n"
    )
    assert printed_by(program, SSL_CERT_FILE=str(file)) == "0\n1\n"
