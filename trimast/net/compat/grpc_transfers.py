"""Transfers files and backups over gRPC, for masters of release 1.0, which have no such routes."""

import asyncio
import json
from collections.abc import AsyncGenerator
from pathlib import Path

import grpc
import grpc.aio

from trimast.auth.known_clusters import load_identity
from trimast.net.content import PIECE_BYTES
from trimast.net.errors import ClusterError, Denied
from trimast.net.grpc_channel import open_channel
from trimast.net.http_peer import HttpPeer
from trimast.net.leader_search import PATIENCE_MAX_S
from trimast.net.master_locator import MASTER_STATUS_PATH
from trimast.net.responses import MasterStatus
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc, content_pb2, content_pb2_grpc


async def put_file(address: str, identity: Path | None, data: bytes, timeout_s: float) -> str:
    """Store a file on one master, and return its SHA-256. Raises ClusterError."""
    chunks = (
        content_pb2.ContentChunk(data=data[begin : begin + PIECE_BYTES])
        for begin in range(0, len(data), PIECE_BYTES)
    )
    channel = _open(address, identity)
    try:
        reply = await content_pb2_grpc.ContentStub(channel).Put(chunks, timeout=timeout_s)
    except grpc.aio.AioRpcError as error:
        raise _convert_error(address, error) from error
    finally:
        await channel.close()
    return reply.sha256


async def read_backup(
    master: HttpPeer, identity: Path | None, *, any_master: bool
) -> AsyncGenerator[cluster_pb2.BackupReply, None]:
    """Yield the parts of a backup of one master. Raises ClusterError."""
    address = await asyncio.to_thread(_fetch_grpc_address, master)
    request = cluster_pb2.BackupRequest(any_master=any_master)
    channel = _open(address, identity)
    try:
        async for reply in cluster_pb2_grpc.ClusterStub(channel).Backup(request):
            yield reply
    except grpc.aio.AioRpcError as error:
        raise _convert_error(address, error) from error
    finally:
        await channel.close()


def _fetch_grpc_address(master: HttpPeer) -> str:
    try:
        with master.connect(PATIENCE_MAX_S) as connection:
            response = connection.ask("GET", MASTER_STATUS_PATH, timeout_s=PATIENCE_MAX_S)
        report: MasterStatus = json.loads(response.body)
        addresses = {member["id"]: member["grpc"] for member in report["members"]}
        return addresses[report["id"]]
    except (OSError, ValueError, KeyError) as error:
        raise ClusterError(f"{master} has not named its gRPC port; try again") from error


def _open(address: str, identity: Path | None) -> grpc.aio.Channel:
    credentials = None if identity is None else load_identity(identity)
    return open_channel(address, credentials)


def _convert_error(address: str, error: grpc.aio.AioRpcError) -> ClusterError:
    details = error.details() or error.code().name
    if error.code() is grpc.StatusCode.PERMISSION_DENIED:
        return Denied(details)
    return ClusterError(f"{details} (from {address}, the gRPC port of a master of release 1.0)")
