"""Renews the certificate of this process before it expires, or after."""

import asyncio
from typing import Final

import structlog

from trimast.auth.enrollment import CannotEnroll, renew
from trimast.auth.identity_directory import SEAL_FILE, masters_in, write_identity
from trimast.auth.own_identity import OwnIdentity

log = structlog.get_logger()

CHECK_EVERY_S: Final = 60.0
"""All agents renew within this time when the cluster signs with another authority."""


async def keep_renewed(own: OwnIdentity) -> None:
    """Renew the certificate whenever it is due, and load files that other programs replace."""
    while True:
        own.refresh()
        if own.is_renewal_due():
            await renew_now(own)
        await asyncio.sleep(CHECK_EVERY_S)


async def renew_now(own: OwnIdentity) -> None:
    """Renew the certificate. Failures are only logged, since it may be valid for weeks."""
    try:
        await renew_certificate(own)
    except (CannotEnroll, OSError) as error:
        emit = log.warning if own.is_valid() else log.error
        emit("certificate_not_renewed", identity=str(own.identity), reason=str(error))


async def renew_certificate(own: OwnIdentity) -> None:
    """Renew the certificate, or raise CannotEnroll or OSError."""
    addresses = [master["http"] for master in masters_in(own.directory).values()]
    new = await renew(own.private_key, own.authorities_pem, addresses)
    write_identity(
        own.directory,
        authorities_pem=new.authorities_pem,
        certificate_pem=new.certificate_pem,
        # A master keeps its own addresses; see `save_masters`.
        masters=None if (own.directory / SEAL_FILE).exists() else new.masters,
    )
    own.refresh()
