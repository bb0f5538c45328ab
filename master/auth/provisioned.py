"""Brings a master back that was rebuilt from its file of `trimast tls provision`."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import structlog

from trimast.auth.identity_directory import AUTHORITY_FILE, write_identity, write_private
from trimast.auth.own_identity import OwnIdentity
from trimast.auth.provisioning import read_provisioning
from trimast.model.join_token import parse_token
from trimast.net.client.enrollment import CannotEnroll, Enrolled, renew_with_token
from trimast.process.clock import wall_ms

log = structlog.get_logger()

RETRY_S: Final = 2.0


async def follow_missed_rotations(master: OwnIdentity, has_registry: Callable[[], bool]) -> None:
    """Get the current authority from the other masters, unless the registry arrives first.

    The provisioned file has the first authority, which the others may no longer trust.
    """
    provisioning = await asyncio.to_thread(read_provisioning, master.directory)
    if provisioning is None:
        return
    token = parse_token(provisioning.token)
    has_warned = False
    while True:
        await asyncio.sleep(RETRY_S)
        if has_registry():
            return
        with suppress(CannotEnroll, OSError):
            enrolled = await renew_with_token(token, master.private_key)
            if enrolled.authorities_pem != master.authorities_pem:
                await asyncio.to_thread(_store, master, enrolled)
                master.refresh()
                log.info("missed_rotation_followed")
            return
        if not has_warned and wall_ms() >= provisioning.founds_until_ms:
            has_warned = True
            log.error(
                "right_to_found_expired",
                remedy="this master is empty, and waits for the others. If all have lost their "
                "data, restore a backup (trimast init --restore); for a new cluster, run `trimast "
                "tls provision` again",
            )


def _store(master: OwnIdentity, enrolled: Enrolled) -> None:
    write_private(master.directory / AUTHORITY_FILE, enrolled.authority)
    write_identity(
        master.directory,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
    )
