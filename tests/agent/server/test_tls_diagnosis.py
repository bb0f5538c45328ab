import asyncio
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc.aio
import pytest

from trimast.agent.server.tls_diagnosis import TlsFailure, diagnose_tls
from trimast.auth.authority import Authority
from trimast.auth.identity_directory import write_identity
from trimast.auth.own_identity import OwnIdentity
from trimast.model.identity import Identity, IdentityKind

NOW = datetime.now(UTC)
OURS, OTHER = (Authority.create("blue", now=NOW, days=9) for _ in range(2))


def identity(
    directory: Path, kind: IdentityKind, issuer: Authority, trusts: Authority, now: datetime = NOW
) -> OwnIdentity:
    issued = issuer.issue(Identity("blue", kind, "x"), now=now, days=1)
    write_identity(
        directory / kind,
        authorities_pem=trusts.certificate_pem,
        certificate_pem=issued.certificate_pem,
        key_pem=issued.key_pem,
    )
    return OwnIdentity(directory / kind)


async def diagnose(agent: OwnIdentity | None, context: ssl.SSLContext | None) -> TlsFailure | None:
    def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"the settings of HTTP/2")
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0, ssl=context) as server:
        port = server.sockets[0].getsockname()[1]
        return await diagnose_tls(["127.0.0.1:1", f"127.0.0.1:{port}"], agent)


async def cause_of(agent: OwnIdentity | None, context: ssl.SSLContext | None) -> str | None:
    failure = await diagnose(agent, context)
    return None if failure is None else failure.cause


@pytest.mark.parametrize(
    ("issuer", "trusts", "cause"),
    [
        (OURS, OURS, "None"),
        (OURS, OTHER, "this agent rejects the master's certificate"),
        (OTHER, OURS, "the master rejects this agent's certificate"),
        (None, OURS, "this agent has none"),
    ],
)
def test_the_side_that_rejects_is_named(
    tmp_path: Path, issuer: Authority | None, trusts: Authority, cause: str
) -> None:
    master = identity(tmp_path, IdentityKind.MASTER, OURS, OURS)
    agent = None if issuer is None else identity(tmp_path, IdentityKind.AGENT, issuer, trusts)
    assert cause in str(asyncio.run(cause_of(agent, master.server_context())))


@pytest.mark.parametrize("issuer", [OURS, OTHER])
def test_a_grpc_server_rejects_only_a_wrong_certificate(tmp_path: Path, issuer: Authority) -> None:
    master = identity(tmp_path, IdentityKind.MASTER, OURS, OURS)
    agent = identity(tmp_path, IdentityKind.AGENT, issuer, OURS)

    async def is_accepted() -> bool:
        server = grpc.aio.server()
        port = server.add_secure_port("127.0.0.1:0", master.server_credentials())
        await server.start()
        try:
            return await diagnose_tls([f"127.0.0.1:{port}"], agent) is None
        finally:
            await server.stop(None)

    assert asyncio.run(is_accepted()) == (issuer is OURS)


def test_a_master_without_tls_is_named(tmp_path: Path) -> None:
    agent = identity(tmp_path, IdentityKind.AGENT, OURS, OURS)
    assert asyncio.run(cause_of(agent, None)) == "the master does not use TLS"
    assert asyncio.run(cause_of(None, None)) is None


def test_an_expired_agent_is_told_to_wait_for_a_replaced_authority(tmp_path: Path) -> None:
    master = identity(tmp_path, IdentityKind.MASTER, OTHER, OTHER)
    agent = identity(tmp_path, IdentityKind.AGENT, OURS, OURS, NOW - timedelta(days=2))
    failure = asyncio.run(diagnose(agent, master.server_context()))
    assert failure is not None
    assert failure.remedy.startswith("after `trimast tls replace`, only wait")
