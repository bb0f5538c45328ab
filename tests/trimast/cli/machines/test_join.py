"""`trimast join` says what to do when it fails."""

import asyncio
from pathlib import Path

from tests.harness.clients.command import trimast
from trimast.model.identity import IdentityKind
from trimast.model.join_token import DIGEST_BYTES, SECRET_BYTES, JoinToken


def test_a_token_whose_masters_are_gone_is_explained(tmp_path: Path) -> None:
    addresses = ("127.0.0.1:1",)
    token = JoinToken(IdentityKind.AGENT, bytes(DIGEST_BYTES), bytes(SECRET_BYTES), addresses)
    result = asyncio.run(trimast("join", str(token), f"--dir={tmp_path}", "--no-start"))
    assert result.code == 1
    assert "127.0.0.1:1: cannot connect" in result.err
    assert "get a new one with `trimast token`" in result.err
