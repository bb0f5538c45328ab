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


async def keep_renewed(credentials: OwnIdentity) -> None:
    """Renew the certificate whenever it is due, and load files that other programs replace."""
    while True:
        credentials.refresh()
        if credentials.is_renewal_due():
            await renew_now(credentials)
        await asyncio.sleep(CHECK_EVERY_S)


async def renew_now(credentials: OwnIdentity) -> None:
    """Renew the certificate. Failures are only logged, since it may be valid for weeks."""
    try:
        await renew_certificate(credentials)
    except (CannotEnroll, OSError) as error:
        emit = log.warning if credentials.is_valid() else log.error
        emit("certificate_not_renewed", identity=str(credentials.identity), reason=str(error))


async def renew_certificate(credentials: OwnIdentity) -> None:
    """Renew the certificate, or raise CannotEnroll or OSError."""
    addresses = [master["http"] for master in masters_in(credentials.directory).values()]
    new = await renew(credentials.private_key, credentials.authorities_pem, addresses)
    is_master = (credentials.directory / SEAL_FILE).exists()
    write_identity(
        credentials.directory,
        authorities_pem=new.authorities_pem,
        certificate_pem=new.certificate_pem,
        # A master keeps its own addresses; see `save_masters`.
        masters=None if is_master else new.masters,
    )
    credentials.refresh()
