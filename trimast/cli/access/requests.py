"""Sends changes of access to the leader, and creates tokens."""

import secrets
import sys
import time
from pathlib import Path

import grpc.aio
from cryptography import x509

from protos.trimast.v1 import access_pb2, access_pb2_grpc
from protos.trimast.v1 import access_pb2 as pb
from trimast.cli.asking_leader import leader_channel, ordered
from trimast.cli.connecting import Masters
from trimast.cli.failing import Failed, WrongUse
from trimast.edge.tls.identity_folder import masters_in
from trimast.edge.tls.known_clusters import identity_for
from trimast.edge.tls.own_identity import OwnIdentity
from trimast.edge.tls.reading import key_digest
from trimast.model.identity import IdentityKind
from trimast.model.join_token import DIGEST_BYTES, SECRET_BYTES, JoinToken

DAY_MS = 24 * 60 * 60 * 1000


async def change_access(masters: Masters, command: pb.AccessCommand) -> None:
    """Does nothing if it is so already."""
    request = access_pb2.ChangeAccessRequest(command=command)
    try:
        await ordered(masters, lambda channel: access_pb2_grpc.AccessStub(channel).Change(request))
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
    """The masters learn only a digest of the secret.

    Args:
        name: of the client that it is for.
        secret: None to create one.
        trusted: what agents are believed about themselves; None: what they first register with.
        is_same_person: the client was revoked, and returns.
    """
    identity = identity_of(masters)
    token = JoinToken(
        kind,
        _digest_of_authority(identity),
        secret or secrets.token_bytes(SECRET_BYTES),
        tuple(each["http"] for each in masters_in(identity.folder).values()),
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
    return token


def identity_of(masters: Masters) -> OwnIdentity:
    """Raises Failed: this user has not logged in to the cluster."""
    found = next(filter(None, map(identity_for, masters.addresses)), None)
    if found is None:
        raise Failed(
            f"the cluster at {', '.join(masters.addresses)} has no authority, or you have not"
            " logged in to it: see trimast init and trimast login"
        )
    return found


def secret_in(path: Path) -> bytes:
    """A secret from another program: 32 hexadecimal digits. Raises WrongUse.

    Args:
        path: `-` for standard input.
    """
    try:
        text = sys.stdin.readline() if str(path) == "-" else path.read_text(encoding="ascii")
        secret = bytes.fromhex(text.strip())
    except (OSError, ValueError) as error:
        raise WrongUse(f"{path} has no secret: {error}") from error
    if len(secret) != SECRET_BYTES:
        raise WrongUse(f"{path} must have {2 * SECRET_BYTES} digits: openssl rand -hex 16")
    return secret


def _digest_of_authority(identity: OwnIdentity) -> bytes:
    """Of the one that signs, which is the first."""
    authority = x509.load_pem_x509_certificate(identity.authorities_pem)
    return key_digest(authority.public_key())[:DIGEST_BYTES]
