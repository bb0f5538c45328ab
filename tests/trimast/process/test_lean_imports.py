"""Servers do not load what only terminals and browsers need."""

import os
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

from trimast.auth.authority import Authority


def printed_by(program: str, **variables: str) -> str:
    command = [sys.executable, "-c", program]
    environment = {**os.environ, **variables}
    done = subprocess.run(command, capture_output=True, text=True, check=True, env=environment)
    return done.stdout


@pytest.mark.parametrize("process", ["agent", "master"])
def test_servers_do_not_import_rich(process: str) -> None:
    program = (
        f"import {process}.__main__, sys;"
        "print([name for name in sys.modules if name.startswith('rich.')])"
    )
    assert printed_by(program) == "[]\n"


def test_certificate_authorities_are_loaded_only_on_demand(tmp_path: Path) -> None:
    file = tmp_path / "authority"
    file.write_bytes(Authority.create("c", now=datetime.now(UTC), days=1).certificate_pem)
    program = (
        "import trimast.process.lean_imports, os, ssl, aiohttp.connector\n"
        "for context in aiohttp.connector._SSL_CONTEXT_VERIFIED, ssl.create_default_context():\n"
        "    print(context.cert_store_stats()['x509_ca'])\n"
    )
    assert printed_by(program, SSL_CERT_FILE=str(file)) == "0\n1\n"
