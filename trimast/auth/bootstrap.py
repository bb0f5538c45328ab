"""Creates the certificate authority and the first identities of a new cluster.

The first leader stores them in the registry; see FOUNDING_FILE.
"""

import json
import os
import secrets
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

from cryptography import x509
from msgspec import msgpack
from msgspec.structs import replace

from trimast.auth.authority import (
    AUTHORITY_DAYS,
    KEY_BYTES,
    Authority,
    Seal,
    authority_to_json,
    lifetime_days,
    sealed_authority,
)
from trimast.auth.certificates import key_digest
from trimast.auth.charter import FIRST_ADMIN, Charter
from trimast.auth.endorsement import derive_endorsement_key, identify_key
from trimast.auth.identity_directory import (
    AUTHORITY_FILE,
    CERTIFICATE_FILE,
    FOUNDING_FILE,
    SEAL_FILE,
    TlsFilesRefused,
    write_identity,
    write_private,
)
from trimast.auth.policy_files import write_first_policy
from trimast.auth.provisioning import Provisioning, write_provisioning
from trimast.auth.recovery_key import RecoveryKey, new_recovery_key
from trimast.model.access import (
    AuthorityRecord,
    Grant,
    IdentityRecord,
    InitialAccess,
    Level,
    TemplateTerms,
    TokenRecord,
)
from trimast.model.identity import Identity, IdentityKind
from trimast.model.join_token import DIGEST_BYTES, SECRET_BYTES, JoinToken
from trimast.model.token_limits import TEMPLATE_VALID_MS
from trimast.model.units import DAY_MS


def bootstrap_identities(
    cluster: str,
    masters: Mapping[str, tuple[Path, Mapping[str, str]]],
    clients: Mapping[str, tuple[Path, Level]],
    *,
    days: int | None = None,
    token_expiry: datetime | None = None,
    authority: Authority | None = None,
    recipient: str = "",
    authentication_key: bytes = b"",
    templates: Iterable[TokenRecord] = (),
    endorsement_key: bytes = b"",
) -> JoinToken:
    """Create a certificate authority and the first identities, and return a token for agents.

    Args:
        masters: The directory and the "raft", "grpc" and "http" addresses of each master, by id.
        clients: The directory and level of each user, by name: one administrator, and viewers.
            Without any, the administrator is `FIRST_ADMIN`, who logs in with a token.
        days: The lifetime of the administrator's certificate, or None for the usual one.
        token_expiry: The time until which the token is valid. With None, it is not valid.
        authority: The operator's own CA, or None to create one.
        recipient: The public half of the recovery key, or "" to set it later.
        authentication_key: The key that authenticates backups, or b"".
        templates, endorsement_key: Further tokens, and the private key that they name.

    Raises:
        OSError
    """
    now = datetime.now(UTC)
    authority = authority or Authority.create(cluster, now=now, days=AUTHORITY_DAYS)
    seal = Seal(os.urandom(KEY_BYTES))
    certificate, sealed_key = sealed_authority(authority, seal)
    where = {name: addresses for name, (_, addresses) in masters.items()}
    identities: list[IdentityRecord] = []

    def issue(kind: IdentityKind, name: str, directory: Path, addresses: str = "") -> None:
        grant: Grant | None = None
        if kind is IdentityKind.USER:
            _, user_level = clients[name]
            grant = Grant(user_level)
        valid_days = lifetime_days(kind, grant)
        if days and grant is not None and grant.level is Level.ADMIN:
            valid_days = days
        issued = authority.issue(Identity(cluster, kind, name), now=now, days=valid_days)
        write_identity(
            directory,
            authorities_pem=certificate,
            certificate_pem=issued.certificate_pem,
            key_pem=issued.key_pem,
            masters=where,
        )
        digest = _key_digest(issued.certificate_pem)
        identities.append(IdentityRecord(kind, name, (digest,), addresses))

    for name, (directory, _) in clients.items():
        issue(IdentityKind.USER, name, directory)
    for name, (directory, addresses) in masters.items():
        issue(IdentityKind.MASTER, name, directory, "/".join(addresses.values()))
    token = _agent_token(certificate, [addresses["http"] for addresses in where.values()])
    tokens: tuple[TokenRecord, ...] = ()
    if token_expiry is not None:
        ends_at_ms = round(token_expiry.timestamp() * 1000)
        tokens = (TokenRecord(token.digest, token.kind, "", 2**31, ends_at_ms),)
    tokens += tuple(_add_key(record, seal.close(endorsement_key)) for record in templates)
    admins = (name for name, (_, level) in clients.items() if level is Level.ADMIN)
    admin = next(admins, FIRST_ADMIN)
    viewers = tuple(name for name in clients if name != admin)
    access = InitialAccess(
        authority=AuthorityRecord(certificate, sealed_key),
        identities=tuple(identities),
        admin=admin,
        tokens=tokens,
        viewers=viewers,
        recovery_recipient=recipient,
        authentication_key=authentication_key,
    )
    for directory, _ in masters.values():
        write_private(directory / SEAL_FILE, seal.key)
        write_private(directory / AUTHORITY_FILE, authority_to_json(certificate, sealed_key))
        write_private(directory / FOUNDING_FILE, msgpack.encode(access))
    return token


def _add_key(token: TokenRecord, sealed_key: bytes) -> TokenRecord:
    if token.template is None:
        return token
    return replace(token, template=replace(token.template, sealed_key=sealed_key))


def found_from_charter(
    charter: Charter, secret: bytes, name: str, directory: Path, addresses: Mapping[str, str]
) -> None:
    """Write the identity of the master that founds a cluster from a template. Raises OSError."""
    bootstrap_identities(
        charter.cluster,
        masters={name: (directory, addresses)},
        clients={},
        recipient=charter.recovery_recipient,
        authentication_key=charter.authentication_key,
        templates=charter.tokens,
        endorsement_key=derive_endorsement_key(secret),
    )
    write_first_policy(directory, charter.policy)


def _agent_token(authority_pem: bytes, masters: Iterable[str]) -> JoinToken:
    secret = secrets.token_bytes(SECRET_BYTES)
    return JoinToken(IdentityKind.AGENT, authority_digest(authority_pem), secret, tuple(masters))


def authority_digest(authority_pem: bytes) -> bytes:
    """Return the digest by which a join token names this authority, or the first of a bundle."""
    return _key_digest(authority_pem)[:DIGEST_BYTES]


def _key_digest(certificate_pem: bytes) -> bytes:
    return key_digest(x509.load_pem_x509_certificate(certificate_pem).public_key())


# Offline provisioning writes one file per machine, with the same authority as `trimast init`.


def provision_cluster(
    target: Path,
    cluster: str,
    masters: Mapping[str, Mapping[str, str]],
    days: int,
    authority: Authority | None = None,
    token_days: int | None = None,
    found_within_ms: int = DAY_MS,
) -> RecoveryKey:
    """Create an authority, and write the identities of a new cluster to `target`.

    `masters/` gets a file per master and `agents/` a join token for all agents. `admin/` and
    `monitoring/` are the identity directories of an administrator and a viewer. The recovery key is
    returned, and not written.

    Args:
        masters: The "raft", "grpc" and "http" addresses of each master, by id.
        days: Validity of the administrator's certificate.
        authority: The operator's own CA, or None to create one.
        token_days: Validity of the join token. With None, it expires with the authority, of which
            an alert warns, so that new agents are not refused unexpectedly.
        found_within_ms: How long masters without data may found the cluster.

    Raises:
        OSError
    """
    for directory in (target, target / "masters", target / "agents"):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    clients = {
        "admin": (target / "admin", Level.ADMIN),
        "monitoring": (target / "monitoring", Level.VIEWER),
    }
    key = new_recovery_key()
    now = datetime.now(UTC)
    authority = authority or Authority.create(cluster, now=now, days=AUTHORITY_DAYS)
    if token_days:
        token_expiry = now + timedelta(days=token_days)
    else:
        token_expiry = authority.not_after
    now_ms = round(now.timestamp() * 1000)
    endorsement_key = os.urandom(KEY_BYTES)
    verifier, verifier_record = _create_verifier(endorsement_key, masters, now_ms)
    with TemporaryDirectory() as temporary:
        identities = {name: (Path(temporary, name), where) for name, where in masters.items()}
        token = bootstrap_identities(
            cluster,
            identities,
            clients,
            days=days,
            token_expiry=token_expiry,
            authority=authority,
            recipient=key.recipient,
            authentication_key=key.authentication_key,
            templates=[verifier_record],
            endorsement_key=endorsement_key,
        )
        for name, (directory, _) in identities.items():
            write_provisioning(directory, Provisioning(now_ms + found_within_ms, str(verifier)))
            write_private(target / "masters" / name, identity_to_json(directory))
    write_private(target / "agents" / "token", f"{token}\n".encode())
    return key


def _create_verifier(
    endorsement_key: bytes, masters: Mapping[str, Mapping[str, str]], now_ms: int
) -> tuple[JoinToken, TokenRecord]:
    """Return the template of `Provisioning.token`, and its record."""
    token = JoinToken(
        kind=IdentityKind.AGENT,  # A restore keeps only the tokens for agents.
        authority=identify_key(endorsement_key),
        secret=secrets.token_bytes(SECRET_BYTES),
        addresses=tuple(addresses["http"] for addresses in masters.values()),
        is_template=True,
    )
    record = TokenRecord(
        digest=token.digest,
        kind=token.kind,
        name="",
        uses=0,
        ends_at_ms=now_ms + TEMPLATE_VALID_MS,
        template=TemplateTerms(token.authority),
    )
    return token, record


def identity_to_json(directory: Path) -> bytes:
    """Return all files of an identity directory as JSON. Raises OSError."""
    files = {path.name: b64encode(path.read_bytes()).decode() for path in directory.iterdir()}
    return json.dumps(files, indent=2, sort_keys=True).encode()


def unpack_identity(provisioned: Path, directory: Path) -> None:
    """Create the directory, unless it has a certificate already.

    Raises:
        TlsFilesRefused
    """
    if (directory / CERTIFICATE_FILE).exists():
        return
    try:
        texts = json.loads(provisioned.read_text())
        files = {name: b64decode(text) for name, text in texts.items()}
        certificate = files.pop(CERTIFICATE_FILE)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name, content in files.items():
            write_private(directory / Path(name).name, content)
        # Write the certificate last, so that an interrupted start is repeated.
        write_private(directory / CERTIFICATE_FILE, certificate)
    except (KeyError, ValueError, AttributeError, TypeError) as error:
        reason = "this file was not written by `trimast tls provision`"
        raise TlsFilesRefused(f"{provisioned}: {reason}") from error
    except OSError as error:
        raise TlsFilesRefused(f"{error.filename}: {error.strerror}") from error
