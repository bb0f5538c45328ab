"""An agent with the setting `join` gets its certificate once."""

import asyncio
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

from tests.harness.certificates import authority, issued
from trimast.agent.config import AgentConfig
from trimast.agent.core.records import AgentRegistered, records_to_bytes
from trimast.agent.launcher.journal_format import frame
from trimast.agent.server import join as server_join
from trimast.agent.server.join import join_if_new
from trimast.auth.identity_directory import TlsFilesRefused, masters_in
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId
from trimast.model.join_token import DIGEST_BYTES, JoinToken
from trimast.net.client.enrollment import CannotEnroll, Enrolled

TOKEN = str(JoinToken(IdentityKind.AGENT, b"d" * DIGEST_BYTES, b"s" * 16, ("m1:5050",)))


class Masters:
    """Return a certificate only at the last attempt."""

    def __init__(self, tries: int) -> None:
        self._tries = tries
        self.keys: list[EllipticCurvePrivateKey] = []
        self.names: list[str] = []
        self.asked_twice = asyncio.Event()

    async def join(self, _token: JoinToken, key: EllipticCurvePrivateKey, *, name: str) -> Enrolled:
        self.keys.append(key)
        self.names.append(name)
        if len(self.keys) == 2:
            self.asked_twice.set()
        if len(self.keys) < self._tries:
            raise CannotEnroll("nobody answers")
        return Enrolled(
            authorities_pem=authority("blue").certificate_pem,
            certificate_pem=issued(IdentityKind.AGENT, "a1").certificate_pem,
            masters={"m1": {"grpc": "m1:5052"}},
            registry_key=b"",
            authority=b"",
        )


def settings(directory: Path, join: str = TOKEN) -> AgentConfig:
    return AgentConfig(
        masters=("m1:5052",), work_dir=directory, identity=directory / "id", join=join
    )


def test_every_try_has_the_same_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    masters = Masters(tries=4)
    monkeypatch.setattr(server_join, "join", masters.join)
    monkeypatch.setattr(server_join, "RETRY_S", 0)

    async def killed_while_it_waits() -> None:
        joined = asyncio.create_task(join_if_new(settings(tmp_path), tmp_path / "journal"))
        await masters.asked_twice.wait()
        joined.cancel()
        await asyncio.wait([joined])

    asyncio.run(killed_while_it_waits())
    asyncio.run(join_if_new(settings(tmp_path), tmp_path / "journal"))
    assert len({key.private_numbers().private_value for key in masters.keys}) == 1
    assert masters_in(tmp_path / "id") == {"m1": {"grpc": "m1:5052"}}
    asked = len(masters.keys)
    asyncio.run(join_if_new(settings(tmp_path), tmp_path / "journal"))
    assert len(masters.keys) == asked, "it has a certificate"


def test_a_token_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(TlsFilesRefused, match="join: "):
        asyncio.run(join_if_new(settings(tmp_path, "nonsense@m1"), tmp_path / "journal"))


def test_an_agent_with_tasks_keeps_its_id(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    masters = Masters(tries=1)
    monkeypatch.setattr(server_join, "join", masters.join)
    journal = tmp_path / "journal"
    journal.write_bytes(frame(records_to_bytes([AgentRegistered(AgentId("S7"))])))
    asyncio.run(join_if_new(settings(tmp_path), journal))
    assert masters.names == ["S7"]
