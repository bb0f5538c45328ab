"""Servers start quickly, but change nothing in what their libraries do."""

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
    assert "psutil" not in loaded


@pytest.mark.parametrize("process", ["agent", "master"])
def test_servers_collect_no_garbage_during_their_imports(process: str) -> None:
    program = (
        "import gc, trimast.process.server_start\n"
        "gc.callbacks.append(print)\n"
        f"import trimast.{process}.__main__\n"
        "gc.callbacks.clear()"
    )
    assert printed_by(program) == ""


@pytest.mark.parametrize("process", ["agent", "master"])
def test_a_server_trusts_the_authorities_of_its_machine(tmp_path: Path, process: str) -> None:
    file = tmp_path / "authority"
    file.write_bytes(Authority.create("c", now=datetime.now(UTC), days=1).certificate_pem)
    program = (
        f"import trimast.{process}.__main__, aiohttp.connector\n"
        "print(aiohttp.connector._SSL_CONTEXT_VERIFIED.cert_store_stats()['x509_ca'])"
    )
    assert printed_by(program, SSL_CERT_FILE=str(file)) == "1\n"


@pytest.mark.parametrize("process", ["agent", "master"])
def test_a_server_replaces_no_module(process: str) -> None:
    program = (
        f"import sys, trimast.{process}.__main__\n"
        "print([name for name in ('rich', 'pysyncobj.encryptor')"
        " if name in sys.modules and not hasattr(sys.modules[name], '__file__')])"
    )
    assert printed_by(program) == "[]\n"
