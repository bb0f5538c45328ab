"""Requests certificates from the masters: with a token to join, or with a known key to renew."""

import json
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import aiohttp
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from trimast.auth.authority import key_to_pem, new_key
from trimast.auth.certificates import key_digest
from trimast.auth.client_context import context_trusting
from trimast.auth.identity_directory import KEY_FILE, Addresses, write_private
from trimast.auth.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.model.identity import MASTER_HOST
from trimast.model.join_token import DIGEST_BYTES, JoinToken

TIMEOUT_S: Final = 10.0
_NO_LEADER: Final = 503


class CannotEnroll(Exception):
    """No master issued a certificate. The message lists their reasons."""


class EnrollmentRefused(CannotEnroll):
    """The leader rejected the request, so it is not sent to other masters."""


@dataclass(frozen=True, slots=True)
class Enrolled:
    """The result of an enrollment. Only masters get `registry_key` and `authority`."""

    authorities_pem: bytes
    certificate_pem: bytes
    masters: Addresses
    registry_key: bytes
    authority: bytes


def load_or_create_key(directory: Path) -> ec.EllipticCurvePrivateKey:
    """Return the key in the directory, creating it if necessary. Raises OSError.

    Masters give the same key the same identity, so a retry after a lost response does not use the
    token a second time.
    """
    path = directory / KEY_FILE
    try:
        key = serialization.load_pem_private_key(path.read_bytes(), password=None)
    except (FileNotFoundError, ValueError):
        key = None
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return key
    made = new_key()
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_private(path, key_to_pem(made))
    return made


async def join(
    token: JoinToken, key: ec.EllipticCurvePrivateKey, *, name: str = "", addresses: str = ""
) -> Enrolled:
    """Exchange the token for a certificate. This is idempotent for the same key.

    Args:
        name: The requested name; "" lets the leader choose.
        addresses: For a master, "raft/grpc/http", each as host:port.

    Raises:
        CannotEnroll
    """
    failures: dict[str, str] = {}
    for address in token.addresses:
        try:
            authority = await _fetch_authority(address, token)
            body = {
                "secret": token.secret.hex(),
                "kind": token.kind,
                "name": name,
                "addresses": addresses,
                "request": request_for(key),
            }
            return await _request_certificate(address, JOIN_PATH, body, context_trusting(authority))
        except EnrollmentRefused:
            raise
        except (CannotEnroll, aiohttp.ClientError, OSError, TimeoutError) as error:
            failures[address] = str(error) or type(error).__name__
    raise _failed(failures)


async def renew(
    key: ec.EllipticCurvePrivateKey, authorities_pem: bytes, addresses: Iterable[str]
) -> Enrolled:
    """Get a new certificate for the same key, also if the old one has expired.

    Args:
        addresses: HTTPS addresses of masters.

    Raises:
        CannotEnroll
    """
    failures: dict[str, str] = {}
    context = context_trusting(authorities_pem)
    for address in addresses:
        try:
            return await _request_certificate(
                address, RENEW_PATH, {"request": request_for(key)}, context
            )
        except EnrollmentRefused:
            raise
        except (CannotEnroll, aiohttp.ClientError, OSError, TimeoutError) as error:
            failures[address] = str(error) or type(error).__name__
    raise _failed(failures)


def request_for(key: ec.EllipticCurvePrivateKey) -> str:
    """Return a certificate signing request, which proves possession of the key."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


async def _fetch_authority(address: str, token: JoinToken) -> bytes:
    """Fetch the CA certificate and verify it against the token, before the secret is sent."""
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    async with (
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as session,
        session.get(f"https://{address}{AUTHORITY_PATH}", ssl=unverified) as response,
    ):
        text = await response.read()
    try:
        found = x509.load_pem_x509_certificates(text)
    except ValueError:
        raise CannotEnroll("it has no authority: is this a secured cluster?") from None
    for certificate in found:
        if key_digest(certificate.public_key())[:DIGEST_BYTES] == token.authority:
            return certificate.public_bytes(serialization.Encoding.PEM)
    raise CannotEnroll("it has another authority than the token names, so nothing was sent to it")


async def _request_certificate(
    address: str, path: str, body: Mapping[str, Any], context: ssl.SSLContext
) -> Enrolled:
    status, text, leader = await _post(address, path, body, context)
    if status == 307:
        status, text, _ = await _post(leader, path, body, context)
    try:
        document = json.loads(text)
        if status != 200:
            kind = CannotEnroll if status == _NO_LEADER else EnrollmentRefused
            raise kind(str(document.get("error", text[:200])))
        return Enrolled(
            document["authorities"].encode("ascii"),
            document["certificate"].encode("ascii"),
            document["masters"],
            bytes.fromhex(document.get("registry_key", "")),
            document.get("authority", "").encode("ascii"),
        )
    except (ValueError, KeyError, TypeError, AttributeError):
        raise CannotEnroll(f"answered {status}: {text[:200]}") from None


async def _post(
    address: str, path: str, body: Mapping[str, Any], context: ssl.SSLContext
) -> tuple[int, str, str]:
    """Return the status, the body, and the leader's address if the response is a redirect."""
    async with (
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as session,
        session.post(
            f"https://{address}{path}",
            json=body,
            ssl=context,
            server_hostname=MASTER_HOST,
            allow_redirects=False,
        ) as response,
    ):
        leader = response.headers.get("Location", "").removeprefix("https://").partition("/")[0]
        return response.status, await response.text(errors="replace"), leader


def _failed(failures: Mapping[str, str]) -> CannotEnroll:
    reasons = set(failures.values())
    if len(reasons) == 1:
        return CannotEnroll(f"{', '.join(failures)}: {reasons.pop()}")
    return CannotEnroll("; ".join(f"{address}: {reason}" for address, reason in failures.items()))
