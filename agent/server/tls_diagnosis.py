"""Finds out why TLS with a master fails, which gRPC reports only as UNAVAILABLE."""

import asyncio
import ssl
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from trimast.auth.charter import REFOUNDED_ADVICE
from trimast.auth.client_context import unverified_context
from trimast.auth.expiry import EXPIRED_AUTHORITY_REMEDY
from trimast.model.identity import MASTER_HOST

if TYPE_CHECKING:  # See `agent/auth/guard.py`.
    from trimast.auth.own_identity import OwnIdentity

TIMEOUT_S: Final = 2.0
_WRONG_TIME: Final = frozenset({9, 10})
"""The codes of OpenSSL for a certificate that is not valid yet, or has expired."""
_JOIN: Final = "run `trimast join` with a new token from `trimast token agent`"


class TlsFailure(Struct, frozen=True):
    master: str
    cause: str
    remedy: str


async def diagnose_tls(addresses: Iterable[str], identity: OwnIdentity | None) -> TlsFailure | None:
    """Return the TLS failure of the first master that has one, or None if TLS is not the cause."""
    results = await asyncio.gather(*(_probe(address, identity) for address in addresses))
    return next(filter(None, results), None)


async def _probe(address: str, identity: OwnIdentity | None) -> TlsFailure | None:
    if identity is None:
        context = unverified_context()
    else:
        context = identity.http2_context()
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host.strip("[]"), int(port))
            try:
                found = await _shake_hands(reader, writer, context, identity)
            finally:
                writer.transport.abort()
    except OSError, TimeoutError:
        return None
    if found is None:
        return None
    return TlsFailure(address, *found)


async def _shake_hands(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    context: ssl.SSLContext,
    identity: OwnIdentity | None,
) -> tuple[str, str] | None:
    """Return the cause and the remedy of a failure. Raises OSError for other errors."""
    try:
        await writer.start_tls(context, server_hostname=MASTER_HOST)
    except ssl.SSLCertVerificationError as error:
        cause = f"this agent rejects the master's certificate: {error.verify_message}"
        if error.verify_code in _WRONG_TIME:
            remedy = "correct the clock of this machine or of the master"
            return cause, f"{remedy}; {EXPIRED_AUTHORITY_REMEDY}"
        remedy = f"check that the address is that of this agent's cluster; if it is, {_JOIN}"
        if identity is not None and not identity.is_valid():
            remedy = f"after `trimast tls replace`, only wait for a leader; otherwise, {remedy}"
        return cause, f"{remedy}. {REFOUNDED_ADVICE}"
    except ssl.SSLError as error:
        if identity is None:
            return None
        if error.reason == "WRONG_VERSION_NUMBER":
            return "the master does not use TLS", "check that this is the gRPC port of its cluster"
    else:
        if identity is None:
            return "the master requires a certificate, and this agent has none", _JOIN
        # With TLS 1.3, a server rejects the client's certificate after the handshake.
        try:
            if await reader.read(1):
                return None
        except OSError:
            pass
    if not identity.is_valid():
        return (
            "this agent's certificate has expired, or is not valid yet",
            "correct the clock, and let the agent reach the masters' HTTP port to renew it",
        )
    return "the master rejects this agent's certificate", f"check both clocks, or {_JOIN}"
