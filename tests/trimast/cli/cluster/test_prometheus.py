"""`trimast prometheus` enrolls its key without a refusal, which masters would log as a warning."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from trimast.auth.authority import key_to_pem
from trimast.cli.cluster import prometheus
from trimast.cli.connection import Target, resolve_masters
from trimast.model.access import Level
from trimast.model.identity import IdentityKind
from trimast.net.client.enrollment import EnrollmentRefused


def test_only_a_revoked_key_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    known_keys: list[bytes] = []
    refused_keys: list[bytes] = []
    viewer = SimpleNamespace(level=Level.VIEWER, authorities_pem=b"", certificate_pem=b"")
    identity = SimpleNamespace(kind=IdentityKind.MASTER)
    caller: Any = SimpleNamespace(identity=identity, private_key=None, authorities_pem=b"")
    masters = resolve_masters(Target(master="a:1"))

    async def join(_token: object, key: Any) -> object:
        known_keys.append(key_to_pem(key))
        return viewer

    async def renew(key: Any, *_arguments: object, **_options: object) -> object:
        if key_to_pem(key) not in known_keys:
            refused_keys.append(key_to_pem(key))
            raise EnrollmentRefused("unknown key")
        return viewer

    def write_certificate() -> None:
        asyncio.run(prometheus._write_certificate(masters, caller, [], tmp_path, "prometheus"))

    monkeypatch.setattr(prometheus, "join", join)
    monkeypatch.setattr(prometheus, "renew", renew)
    monkeypatch.setattr(prometheus, "new_user_token", lambda *_: None)
    write_certificate()
    write_certificate()
    assert (len(known_keys), refused_keys) == (1, [])
    revoked_key = known_keys.pop()
    write_certificate()
    assert known_keys == refused_keys == [revoked_key]
