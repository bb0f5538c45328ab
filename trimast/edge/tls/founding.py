"""Creates the authority of a new cluster, with certificates for its masters and first clients.

One of the masters has the registry accept them when it leads for the first time: see FOUNDING_FILE.
"""

import os
import secrets
import time
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from msgspec import msgpack

from trimast.edge.tls.authority import AUTHORITY_DAYS, DAYS, Authority
from trimast.edge.tls.files import AUTHORITY_FILE, FOUNDING_FILE, SEAL_FILE
from trimast.edge.tls.identity_folder import write_identity, write_private
from trimast.edge.tls.reading import key_digest
from trimast.edge.tls.sealing import KEY_BYTES, Seal, authority_to_json, sealed_authority
from trimast.model.access import Level
from trimast.model.access_records import AuthorityRecord, IdentityRecord, InitialAccess, TokenRecord
from trimast.model.identity import Identity, IdentityKind
from trimast.model.join_token import DIGEST_BYTES, SECRET_BYTES, JoinToken

DAY_MS: Final = 24 * 60 * 60 * 1000


def bootstrap_identities(
    cluster: str,
    masters: Mapping[str, tuple[Path, Mapping[str, str]]],
    clients: Mapping[str, tuple[Path, Level]],
    *,
    days: int | None = None,
) -> JoinToken:
    """Create a certificate authority and the first identities, and return a token for agents.

    Args:
        masters: The directory and the "raft", "grpc" and "http" addresses of each master, by id.
        clients: The directory and level of each user, by name: one administrator, and viewers.
        days: The lifetime of the user certificates and of the token. With None, users renew their
            certificates themselves, and the token is not valid.

    Raises:
        OSError
    """
    now = datetime.now(UTC)
    authority = Authority.create(cluster, now=now, days=AUTHORITY_DAYS)
    seal = Seal(os.urandom(KEY_BYTES))
    certificate, sealed_key = sealed_authority(authority, seal)
    where = {name: addresses for name, (_, addresses) in masters.items()}
    identities: list[IdentityRecord] = []

    def issue(kind: IdentityKind, name: str, folder: Path, addresses: str = "") -> None:
        valid_days = days if days and kind is IdentityKind.USER else DAYS[kind]
        issued = authority.issue(Identity(cluster, kind, name), now=now, days=valid_days)
        write_identity(
            folder,
            authorities_pem=certificate,
            certificate_pem=issued.certificate_pem,
            key_pem=issued.key_pem,
            masters=where,
        )
        digest = _key_digest(issued.certificate_pem)
        identities.append(IdentityRecord(kind, name, (digest,), addresses))

    for name, (folder, _) in clients.items():
        issue(IdentityKind.USER, name, folder)
    for name, (folder, addresses) in masters.items():
        issue(IdentityKind.MASTER, name, folder, "/".join(addresses.values()))
    token = _agent_token(certificate, [addresses["http"] for addresses in where.values()])
    tokens: tuple[TokenRecord, ...] = ()
    if days:
        ends_at_ms = round(time.time() * 1000) + days * DAY_MS
        tokens = (TokenRecord(token.digest, token.kind, "", 2**31, ends_at_ms),)
    [admin] = (name for name, (_, level) in clients.items() if level is Level.ADMIN)
    viewers = tuple(name for name in clients if name != admin)
    access = InitialAccess(
        AuthorityRecord(certificate, sealed_key), tuple(identities), admin, tokens, viewers
    )
    for folder, _ in masters.values():
        write_private(folder / SEAL_FILE, seal.key)
        write_private(folder / AUTHORITY_FILE, authority_to_json(certificate, sealed_key))
        write_private(folder / FOUNDING_FILE, msgpack.encode(access))
    return token


def _agent_token(authority_pem: bytes, masters: Iterable[str]) -> JoinToken:
    digest = _key_digest(authority_pem)[:DIGEST_BYTES]
    secret = secrets.token_bytes(SECRET_BYTES)
    return JoinToken(IdentityKind.AGENT, digest, secret, tuple(masters))


def _key_digest(certificate_pem: bytes) -> bytes:
    return key_digest(x509.load_pem_x509_certificate(certificate_pem).public_key())
