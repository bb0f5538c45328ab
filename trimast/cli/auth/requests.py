"""Sends access control changes to the leader, and creates tokens."""

import secrets
import sys
import time
from dataclasses import replace
from pathlib import Path

import grpc.aio
from cryptography import x509

from protos.trimast.v1 import access_pb2, access_pb2_grpc
from protos.trimast.v1 import access_pb2 as pb
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import masters_in
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.leader import leader_channel, send_to_leader
from trimast.model.identity import IdentityKind
from trimast.model.join_token import DIGEST_BYTES, SECRET_BYTES, JoinToken

DAY_MS = 24 * 60 * 60 * 1000


async def change_access(masters: Masters, command: pb.AccessCommand) -> None:
    """Apply an access control change. A change that is already in effect succeeds."""
    request = access_pb2.ChangeAccessRequest(command=command)
    try:
        await send_to_leader(
            masters, lambda channel: access_pb2_grpc.AccessStub(channel).Change(request)
        )
    except grpc.aio.AioRpcError as error:
        if error.code() != grpc.StatusCode.ALREADY_EXISTS:
            raise


async def show_access(masters: Masters) -> access_pb2.ShowAccessReply:
    async with leader_channel(masters) as channel:
        stub = access_pb2_grpc.AccessStub(channel)
        return await stub.Show(access_pb2.ShowAccessRequest(), timeout=masters.timeout_s)


async def new_token(
    masters: Masters,
    kind: IdentityKind,
    *,
    name: str = "",
    uses: int = 1,
    valid_ms: int = DAY_MS,
    secret: bytes | None = None,
    trusted: pb.AgentTraits | None = None,
    is_same_person: bool = False,
) -> JoinToken:
    """Create a join token. The masters store only a digest of its secret.

    Args:
        name: the user that the token is for.
        secret: None to generate one.
        trusted: the resources and attributes that agents may claim; None to accept those of their
            first registration.
        is_same_person: the name was revoked, and the same person is returning.
    """
    identity = identity_of(masters)
    token = JoinToken(
        kind,
        b"",
        secret or secrets.token_bytes(SECRET_BYTES),
        (),
    )
    record = pb.TokenRecord(
        digest=token.digest,
        kind=kind,
        name=name,
        uses=uses,
        ends_at_ms=round(time.time() * 1000) + valid_ms,
        trusted=trusted,
        is_same_person=is_same_person,
    )
    await change_access(masters, pb.AccessCommand(create_token=record))
    # Only now, because the leader may have named other masters meanwhile.
    addresses = tuple(each["http"] for each in masters_in(identity.directory).values())
    return replace(token, authority=_digest_of_authority(identity), addresses=addresses)


def identity_of(masters: Masters) -> OwnIdentity:
    """Return this user's identity. Raises Failed if the user has not logged in."""
    found = masters.own_identity()
    if found is None:
        raise Failed(
            f"the cluster at {', '.join(masters.addresses)} has no authority, or you have not"
            " logged in to it: see trimast init and trimast login"
        )
    return found


def read_secret(path: Path) -> bytes:
    """Read a secret of 32 hexadecimal digits from a file, or from standard input for `-`.

    Raises:
        InvalidUsage: the secret is unreadable or malformed.
    """
    try:
        text = sys.stdin.readline() if str(path) == "-" else path.read_text(encoding="ascii")
        secret = bytes.fromhex(text.strip())
    except (OSError, ValueError) as error:
        raise InvalidUsage(f"cannot read a secret from {path}: {error}") from error
    if len(secret) != SECRET_BYTES:
        raise InvalidUsage(f"{path} must have {2 * SECRET_BYTES} digits: openssl rand -hex 16")
    return secret


def _digest_of_authority(identity: OwnIdentity) -> bytes:
    """Return the digest of the signing authority, which is the first in the bundle."""
    authority = x509.load_pem_x509_certificate(identity.authorities_pem)
    return key_digest(authority.public_key())[:DIGEST_BYTES]
