"""Translates gRPC addresses to HTTP addresses, since agents and users share TRIMAST_MASTERS."""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from trimast.auth.identity_directory import Addresses
from trimast.auth.known_clusters import load_identity
from trimast.net.errors import Denied

GRPC_ADDRESS_DEFAULT: Final = "127.0.0.1:5052"


def translate_stored(addresses: Iterable[str], masters: Addresses) -> list[str]:
    """Replace the gRPC addresses of these masters by their HTTP addresses, without a request."""
    http_by_grpc = {master.get("grpc"): master.get("http") for master in masters.values()}
    return [http_by_grpc.get(address) or address for address in addresses]


async def fetch_http_addresses(
    addresses: Iterable[str], identity: Path | None, timeout_s: float
) -> dict[str, str]:
    """Ask these ports for the HTTP address of each master, by its gRPC address.

    The result is empty if none of them is the gRPC port of a running master.

    Raises:
        Denied: The masters refuse this user.
    """
    # Only users who give a gRPC address pay for these slow imports.
    from random import Random

    from trimast.net.grpc.leader_finder import LeaderFinder, NoLeader

    credentials = None if identity is None else load_identity(identity)
    finder = LeaderFinder(addresses, random=Random(), identity=credentials)
    try:
        replies = await finder.poll(timeout_s)
    except NoLeader as error:
        if error.is_refusal:
            raise Denied(str(error)) from None
        return {}
    finally:
        await finder.close()
    responding: dict[str, str] = {}
    named: dict[str, str] = {}
    for address, reply in replies.items():
        if reply is None:
            continue
        for master in reply.masters:
            named[master.grpc] = master.http
            if master.id == reply.master_id:
                responding[address] = master.http
    return responding | named
