"""Requests certificates from the masters: with a token to join, or with a known key to renew."""

import asyncio
import json
import secrets
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import aiohttp
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from msgspec import Struct
from msgspec.structs import replace

from trimast.auth.authority import KEY_BYTES, key_to_pem, new_key
from trimast.auth.certificate_errors import X509_EXPIRED, is_untrusted_certificate
from trimast.auth.certificates import key_digest
from trimast.auth.client_context import context_trusting, unverified_context
from trimast.auth.cluster_names import resolve_addresses
from trimast.auth.endorsement import ENDORSEMENT_HEADER, is_endorsed
from trimast.auth.expiry import EXPIRED_AUTHORITY_REMEDY
from trimast.auth.identity_directory import KEY_FILE, Addresses, write_private
from trimast.auth.key_wrap import unwrap_key
from trimast.auth.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.auth.replacement_proof import find_replacement
from trimast.model.addresses import address_in, is_loopback
from trimast.model.identity import MASTER_HOST, is_name
from trimast.model.join_token import DIGEST_BYTES, JoinToken
from trimast.net.client.responses import Enrollment
from trimast.net.client.sessions import create_session
from trimast.net.errors import DO_NOT_FORWARD
from trimast.net.server.listener import is_foreign_address

TIMEOUT_S: Final = 10.0
LEADER_CONNECT_S: Final = 3.0
"""After this time, a firewall is assumed to drop the connection, and a follower has to forward."""
RETRY_S: Final = 0.25
UNREADY_DELAY_S: Final = 1.0
"""The head start of masters that are in service. Another master may have missed a rotation."""
ELECTION_RETRIES: Final = 12


class CannotEnroll(Exception):
    """No master issued a certificate. The message lists their reasons."""


class EnrollmentRefused(CannotEnroll):
    """The leader rejected the request, so it is not sent to other masters."""


class KeyRefused(EnrollmentRefused):
    """The leader does not accept the key or the token, so a repetition does not help."""


class ShutOut(EnrollmentRefused):
    """An operator has revoked or removed this machine, so its template does not admit it."""


class RateLimited(EnrollmentRefused):
    """This machine has sent too many requests, and may try again later."""


class ProviderFailed(EnrollmentRefused):
    """The leader cannot use the sign-on provider, which may recover."""


class UnknownAuthority(CannotEnroll):
    """The masters that respond have certificates of an authority that is not trusted here."""


class LeaderUnknown(CannotEnroll):
    """A master responds, but knows no leader."""


class MastersUnreachable(CannotEnroll):
    """No master accepts a connection or responds in time."""


_ERRORS: Final[Mapping[int, type[CannotEnroll]]] = {
    403: KeyRefused,
    410: ShutOut,
    429: RateLimited,
    502: ProviderFailed,
    503: LeaderUnknown,
}


class Enrolled(Struct, frozen=True):
    """The result of an enrollment. Only masters get `registry_key` and `authority`."""

    authorities_pem: bytes
    certificate_pem: bytes
    masters: Addresses
    registry_key: bytes
    authority: bytes
    level: str = ""
    """The level of a user's permissions; "" for machines and users without permissions."""
    replaced_login: str = ""
    """The id of the login that was ended to make room for this one, or ""."""
    names: tuple[str, ...] = ()
    """The DNS names of the cluster, each as host:port."""


def load_or_create_key(directory: Path) -> ec.EllipticCurvePrivateKey:
    """Return the key in the directory, creating it if necessary. Raises OSError.

    Masters give the same key the same identity, so a retry after a lost response does not use the
    token a second time.
    """
    path = directory / KEY_FILE
    try:
        key = serialization.load_pem_private_key(path.read_bytes(), password=None)
    except FileNotFoundError, ValueError:
        key = None
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return key
    created_key = new_key()
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_private(path, key_to_pem(created_key))
    return created_key


async def join(
    token: JoinToken,
    key: ec.EllipticCurvePrivateKey,
    *,
    name: str = "",
    addresses: str = "",
    former_name: str = "",
    readmit: bool = False,
) -> Enrolled:
    """Exchange the token for a certificate. This is idempotent for the same key.

    Args:
        name: The requested name; "" lets the leader choose.
        addresses: For a master, "raft/grpc/http", each as host:port.
        former_name: The id of a master whose key the cluster no longer knows.
        readmit: Whether a template may admit a machine that an operator has shut out.

    Raises:
        CannotEnroll
    """
    body: dict[str, object] = {
        "secret": token.secret.hex(),
        "kind": token.kind,
        "name": name,
        "addresses": addresses,
        "request": request_for(key),
        "former_name": former_name,
        "readmit": readmit,
    }
    enrolled = parse_enrollment(await request_with_token(token, JOIN_PATH, body))
    is_wrapped = len(enrolled.registry_key) > KEY_BYTES
    if is_wrapped:
        return replace(enrolled, registry_key=unwrap_key(enrolled.registry_key, key))
    return enrolled


async def report_addresses(
    key: ec.EllipticCurvePrivateKey, authorities_pem: bytes, masters: Iterable[str], addresses: str
) -> None:
    """Store the addresses of an enrolled master in the registry. This needs no token.

    Args:
        masters: The HTTPS addresses at which to look for the leader.
        addresses: As for `join`.

    Raises:
        CannotEnroll
    """
    context = context_trusting(authorities_pem)

    async def connect(address: str) -> ssl.SSLContext:
        await _get_authorities(address, context)
        return context

    body = {"secret": "", "kind": "master", "addresses": addresses, "request": request_for(key)}
    await _request_from_any(masters, connect, JOIN_PATH, body)


async def is_key_known(token: JoinToken, key: ec.EllipticCurvePrivateKey) -> bool:
    """Return whether the token's cluster knows this key. The token is not used up.

    Raises:
        CannotEnroll
    """
    try:
        await renew_with_token(token, key)
    except KeyRefused:
        return False
    return True


async def renew_with_token(token: JoinToken, key: ec.EllipticCurvePrivateKey) -> Enrolled:
    """Like `renew`, but find and verify the cluster with a token. Raises CannotEnroll."""
    body = {"request": request_for(key)}
    return parse_enrollment(await request_with_token(token, RENEW_PATH, body))


async def pin_authority(template: JoinToken) -> JoinToken:
    """Return a template as an ordinary token, for the present authority and masters.

    Raises:
        CannotEnroll: No master proves that it belongs to the template's cluster.
    """
    addresses = await asyncio.to_thread(resolve_addresses, template.addresses)
    failures: dict[str, Exception] = {}

    async def fetch(address: str) -> bytes | None:
        try:
            authorities_pem = await _fetch_authority(address, template)
        except (CannotEnroll, aiohttp.ClientError, OSError) as error:
            failures[address] = error
            return None
        if not await _is_ready(address):
            await asyncio.sleep(UNREADY_DELAY_S)
        return authorities_pem

    requests = [asyncio.create_task(fetch(address)) for address in addresses]
    try:
        for request in asyncio.as_completed(requests):
            if authorities_pem := await request:
                signing = x509.load_pem_x509_certificate(authorities_pem)
                digest = key_digest(signing.public_key())[:DIGEST_BYTES]
                return JoinToken(template.kind, digest, template.secret, tuple(addresses))
    finally:
        for task in requests:
            task.cancel()
        await asyncio.gather(*requests, return_exceptions=True)
    raise _failed({address: failures[address] for address in sorted(failures)})


async def request_with_token(token: JoinToken, path: str, body: Mapping[str, Any]) -> Any:
    """Send a request to the token's cluster, and repeat it for as long as an election takes."""
    if token.is_template:
        token = await pin_authority(token)

    async def connect(address: str) -> ssl.SSLContext:
        return context_trusting(await _fetch_authority(address, token))

    for _ in range(ELECTION_RETRIES):
        with suppress(LeaderUnknown):
            return await _request_from_any(token.addresses, connect, path, body)
        await asyncio.sleep(RETRY_S)
    return await _request_from_any(token.addresses, connect, path, body)


async def renew(
    key: ec.EllipticCurvePrivateKey,
    authorities_pem: bytes,
    addresses: Iterable[str],
    *,
    next_authority: bool = False,
) -> Enrolled:
    """Get a new certificate for the same key, also if the old one or its authority has expired.

    Args:
        addresses: HTTPS addresses of masters.
        next_authority: During a rotation, let the new authority sign.

    Raises:
        CannotEnroll
    """
    context = context_trusting(authorities_pem)

    async def connect(address: str) -> ssl.SSLContext:
        try:
            await _get_authorities(address, context)
        except aiohttp.ClientConnectorCertificateError as error:
            offered_pem, _ = await _get_authorities(address, unverified_context())
            replacement_pem = find_replacement(offered_pem, authorities_pem, datetime.now(UTC))
            if replacement_pem is not None:
                return context_trusting(replacement_pem)
            if _is_untrusted(error) and not await _is_certified_by(address, offered_pem):
                # The client must wait for the majority, rather than give up its identity.
                raise LeaderUnknown(
                    "its new authority is not in force yet: a majority of the masters must run "
                    "after `trimast tls replace`"
                ) from None
            raise
        return context

    path = RENEW_PATH
    if next_authority:
        path += "?next_authority=true"
    body = {"request": request_for(key)}
    return parse_enrollment(await _request_from_any(addresses, connect, path, body))


async def _is_certified_by(address: str, offered_pem: bytes) -> bool:
    """Return whether a master's certificate is from one of the authorities that it offers.

    Until a replacement is committed, a master offers earlier authorities, or none while it starts.
    """
    try:
        await _get_authorities(address, context_trusting(offered_pem))
    except aiohttp.ClientConnectorCertificateError as error:
        return not _is_untrusted(error)
    except ValueError, ssl.SSLError:
        return False
    return True


async def _request_from_any(
    addresses: Iterable[str],
    connect: Callable[[str], Awaitable[ssl.SSLContext]],
    path: str,
    body: Mapping[str, Any],
) -> Any:
    """Try the masters in the order in which they respond, so that a frozen one costs no time."""
    pending = {asyncio.ensure_future(connect(address)): address for address in addresses}
    failures: dict[str, Exception] = {}
    grace_s = None
    try:
        while pending:
            done, _ = await asyncio.wait(pending, timeout=grace_s, return_when="FIRST_COMPLETED")
            if not done:
                break
            task = done.pop()
            address = pending.pop(task)
            try:
                return await _request_document(address, path, body, task.result())
            except EnrollmentRefused:
                raise
            except (CannotEnroll, aiohttp.ClientError, OSError, TimeoutError) as error:
                failures[address] = error
                if isinstance(error, LeaderUnknown):
                    grace_s = RETRY_S
    finally:
        for task in pending:
            task.cancel()
        await asyncio.gather(*pending, return_exceptions=True)
    raise _failed(failures)


def request_for(key: ec.EllipticCurvePrivateKey) -> str:
    """Return a certificate signing request, which proves possession of the key.

    Its subject is the name of this host, by which a user later recognizes the login.
    """
    host = socket.gethostname()
    subject = []
    if is_name(host):
        subject.append(x509.NameAttribute(x509.NameOID.COMMON_NAME, host))
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name(subject))
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


def is_named_by(token: JoinToken, authorities_pem: bytes) -> bool:
    """Return whether the token's authority is one of these."""
    try:
        found = x509.load_pem_x509_certificates(authorities_pem)
    except ValueError:
        return False
    return any(
        key_digest(certificate.public_key())[:DIGEST_BYTES] == token.authority
        for certificate in found
    )


async def _get_authorities(
    address: str, context: ssl.SSLContext, query: str = ""
) -> tuple[bytes, str]:
    """Return a master's authorities in PEM format, and their endorsement or ""."""
    url = f"https://{address}{AUTHORITY_PATH}{query}"
    async with (
        create_session(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as session,
        session.get(url, ssl=context, server_hostname=MASTER_HOST) as response,
    ):
        return await response.read(), response.headers.get(ENDORSEMENT_HEADER, "")


async def _is_ready(address: str) -> bool:
    """Return whether a master claims to be in service. The response is not authenticated."""
    url = f"https://{address}/ready"
    try:
        async with (
            create_session(timeout=aiohttp.ClientTimeout(UNREADY_DELAY_S)) as session,
            session.get(url, ssl=unverified_context(), allow_redirects=False) as response,
        ):
            return response.status == 200
    except aiohttp.ClientError, OSError:
        return False


async def _fetch_authority(address: str, token: JoinToken) -> bytes:
    """Fetch the CA certificate and verify it against the token, before the secret is sent."""
    unverified = unverified_context()
    if token.is_template:
        nonce = secrets.token_hex(16)
        query = f"?key_id={token.authority.hex()}&nonce={nonce}"
        text, endorsement = await _get_authorities(address, unverified, query)
        if not text:
            raise CannotEnroll("it is still starting")
        if not is_endorsed(endorsement, token.authority, text, nonce):
            raise UnknownAuthority(
                "it does not know this template; after a lockout, see `trimast template issue`"
            )
        return text
    text, _ = await _get_authorities(address, unverified)
    try:
        found = x509.load_pem_x509_certificates(text)
    except ValueError:
        raise CannotEnroll("it has no authority: is this a secured cluster?") from None
    for certificate in found:
        if key_digest(certificate.public_key())[:DIGEST_BYTES] == token.authority:
            return certificate.public_bytes(serialization.Encoding.PEM)
    raise CannotEnroll("it has another authority than the token names, so nothing was sent to it")


async def _request_document(
    address: str, path: str, body: Mapping[str, Any], context: ssl.SSLContext
) -> Any:
    status, text = await _post_to_leader(address, path, body, context)
    try:
        document = json.loads(text)
        if status != 200:
            kind = _ERRORS.get(status, EnrollmentRefused)
            raise kind(str(document.get("error", text[:200])))
    except ValueError, AttributeError:
        raise CannotEnroll(f"answered {status}: {text[:200]}") from None
    return document


def parse_enrollment(enrollment: Enrollment) -> Enrolled:
    """Convert the response of a master, or raise CannotEnroll."""
    try:
        return Enrolled(
            authorities_pem=enrollment["authorities"].encode("ascii"),
            certificate_pem=enrollment["certificate"].encode("ascii"),
            masters=enrollment["masters"],
            registry_key=bytes.fromhex(enrollment.get("registry_key", "")),
            authority=enrollment.get("authority", "").encode("ascii"),
            level=enrollment.get("level", ""),
            replaced_login=enrollment.get("replaced_login", ""),
            names=tuple(enrollment.get("names", ())),
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise CannotEnroll(f"the response is not an enrollment: {error!r}") from None


async def _post_to_leader(
    address: str, path: str, body: Mapping[str, Any], context: ssl.SSLContext
) -> tuple[int, str]:
    """Return the leader's status and body. Enrollments are idempotent, so one may be sent twice."""
    status, text, leader = await _post(address, path, body, context)
    if status != 307:
        return status, text
    try:
        status, text, _ = await _post(leader, path, body, context, connect_s=LEADER_CONNECT_S)
    except aiohttp.ClientConnectionError as error:
        status, text, _ = await _post(address, path, body, context, may_forward=True)
        if status == 307:  # The follower cannot forward it.
            raise LeaderUnknown(
                f"the leader at {leader} cannot be reached: {_describe(error)}"
            ) from None
    return status, text


async def _post(
    address: str,
    path: str,
    body: Mapping[str, Any],
    context: ssl.SSLContext,
    *,
    connect_s: float | None = None,
    may_forward: bool = False,
) -> tuple[int, str, str]:
    """Return the status, the body, and the leader's address if the response is a redirect."""
    timeout = aiohttp.ClientTimeout(TIMEOUT_S, connect=connect_s)
    async with (
        create_session(timeout=timeout) as session,
        session.post(
            f"https://{address}{path}",
            json=body,
            ssl=context,
            server_hostname=MASTER_HOST,
            headers=None if may_forward else DO_NOT_FORWARD,
            allow_redirects=False,
        ) as response,
    ):
        leader = response.headers.get("Location", "").removeprefix("https://").partition("/")[0]
        return response.status, await response.text(errors="replace"), leader


def _failed(failures: Mapping[str, Exception]) -> CannotEnroll:
    kind = CannotEnroll
    if any(isinstance(error, LeaderUnknown) for error in failures.values()):
        kind = LeaderUnknown
    elif any(map(_is_untrusted, failures.values())):
        kind = UnknownAuthority
    elif all(map(_is_unreachable, failures.values())):
        kind = MastersUnreachable
    texts = {address: _describe(error) for address, error in failures.items()}
    if len(reasons := set(texts.values())) == 1:
        return kind(f"{', '.join(texts)}: {reasons.pop()}")
    return kind("; ".join(f"{address}: {reason}" for address, reason in sorted(texts.items())))


def _is_unreachable(error: Exception) -> bool:
    if isinstance(error, aiohttp.ClientSSLError):
        return False
    return isinstance(error, aiohttp.ClientConnectorError | TimeoutError)


def _describe(error: Exception) -> str:
    """Describe a failure. The text of aiohttp's errors would show the TLS context."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        if getattr(error.certificate_error, "verify_code", 0) == X509_EXPIRED:
            return f"its certificate or its authority has expired; {EXPIRED_AUTHORITY_REMEDY}"
        return str(error.certificate_error)
    if isinstance(error, aiohttp.ClientConnectorError):
        cause = str(error.os_error) or "the connection was closed during the TLS handshake"
        problem = f"cannot connect ({cause})"
        is_address = address_in(error.host) is not None
        if is_address and not is_loopback(error.host) and not is_foreign_address(error.host):
            problem += (
                "; this machine has that address itself. If the master is another machine, run "
                "`trimast init --address ADDRESS` there, and use the new token"
            )
        return problem
    return str(error) or type(error).__name__


def _is_untrusted(error: Exception) -> bool:
    """Return whether a request has failed because the server's certificate is not trusted."""
    if not isinstance(error, aiohttp.ClientConnectorCertificateError):
        return isinstance(error, UnknownAuthority)
    return is_untrusted_certificate(error.certificate_error)
