"""Renews the certificate of this process before it expires, or after."""

import asyncio
from typing import Final

import structlog

from trimast.auth.certificate_errors import LOGIN_REMEDY
from trimast.auth.charter import REFOUNDED_ADVICE
from trimast.auth.cluster_names import look_up_masters
from trimast.auth.identity_directory import balancer_in, cluster_names_in, write_identity
from trimast.auth.known_clusters import list_master_addresses
from trimast.auth.own_identity import OwnIdentity
from trimast.model.identity import IdentityKind
from trimast.net.client.enrollment import CannotEnroll, KeyRefused, UnknownAuthority, renew
from trimast.net.errors import Denied, NoLeader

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


async def renew_rejected(credentials: OwnIdentity) -> None:
    """Renew a certificate that may be the reason why no master accepts a connection.

    Raises:
        Denied: The masters will never renew it.
        NoLeader: It has expired, and no master can renew it now.
    """
    whose = f"the certificate of {credentials.identity.kind} {credentials.identity.name}"
    state = "is refused" if credentials.is_valid() else "has expired"
    remedy = "run `trimast join` with a new token"
    if credentials.identity.kind is IdentityKind.USER:
        remedy = LOGIN_REMEDY
    try:
        await renew_certificate(credentials)
    except (KeyRefused, UnknownAuthority) as error:
        reason = str(error)
        if isinstance(error, UnknownAuthority):
            reason = "the masters have another authority"
            remedy += f". {REFOUNDED_ADVICE}"
        raise Denied(f"{whose} {state}, and cannot be renewed ({reason}); {remedy}") from error
    except (CannotEnroll, OSError) as error:
        if not credentials.is_valid():
            raise NoLeader(f"{whose} {state}, and could not be renewed: {error}") from error


async def renew_certificate(credentials: OwnIdentity) -> None:
    """Renew the certificate, or raise CannotEnroll or OSError."""
    addresses = list_master_addresses(credentials.directory, "http")
    if balancer := balancer_in(credentials.directory):
        addresses.append(balancer)
    if cluster_names_in(credentials.directory):
        addresses += await asyncio.to_thread(look_up_masters, credentials.directory, "http")
    new = await renew(credentials.private_key, credentials.authorities_pem, addresses)
    # A master keeps its own addresses; see `save_masters`. An agent takes them only from its
    # leader, because the master that has responded here may be a revoked one.
    is_user = credentials.identity.kind is IdentityKind.USER
    write_identity(
        credentials.directory,
        authorities_pem=new.authorities_pem,
        certificate_pem=new.certificate_pem,
        masters=new.masters if is_user else None,
        names=new.names,
    )
    credentials.refresh()
