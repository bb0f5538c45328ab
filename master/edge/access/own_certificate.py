"""Renews the certificate of a master.

A master signs its own certificate with the copy of the authority that is stored next to it. Masters
that were all switched off for months can therefore still reconnect.
"""

from datetime import UTC, datetime
from pathlib import Path

import structlog

from trimast.edge.tls.authority import DAYS, Authority, NoAuthority
from trimast.edge.tls.files import AUTHORITY_FILE, TlsFilesRefused
from trimast.edge.tls.identity_folder import write_identity, write_private
from trimast.edge.tls.own_identity import OwnIdentity
from trimast.edge.tls.sealing import Seal, authority_to_json, read_authority
from trimast.model.access_records import AuthorityRecord
from trimast.model.identity import IdentityKind

log = structlog.get_logger()


def refresh_certificate(
    own: OwnIdentity, seal: Seal, authorities: tuple[AuthorityRecord, ...]
) -> None:
    """Renew the certificate if it is due, or if the cluster now signs with another authority.

    Args:
        authorities: The authorities in the registry. It is empty if this master does not know them
            yet.
    """
    own.refresh()
    known = _read_authority(own.folder)
    signing = authorities[0] if authorities else known
    if signing is None:
        return  # The authority is kept offline.
    trusted = b"".join(each.certificate_pem for each in authorities) or own.authorities_pem
    if signing == known and trusted == own.authorities_pem and not own.is_renewal_due():
        return
    try:
        authority = Authority.load(signing.certificate_pem, seal.open(signing.sealed_key))
        days = DAYS[IdentityKind.MASTER]
        now = datetime.now(UTC)
        certificate = authority.certify(own.identity, own.public_key, now=now, days=days)
        write_identity(own.folder, authorities_pem=trusted, certificate_pem=certificate)
        stored = authority_to_json(signing.certificate_pem, signing.sealed_key)
        write_private(own.folder / AUTHORITY_FILE, stored)
    except (TlsFilesRefused, NoAuthority, OSError) as error:
        log.error("certificate_not_renewed", identity=str(own.identity), error=str(error))
        return
    own.refresh()


def _read_authority(folder: Path) -> AuthorityRecord | None:
    stored = read_authority(folder)
    return None if stored is None else AuthorityRecord(*stored)
