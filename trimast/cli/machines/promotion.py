"""Promotes new masters in pairs, because an even number of voters tolerates no more failures."""

import asyncio
from random import Random
from typing import Final

import click
import grpc.aio

from protos.trimast.v1 import access_pb2, access_pb2_grpc, cluster_pb2, cluster_pb2_grpc
from trimast.auth.identity_directory import masters_in
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.auth.requests import change_access
from trimast.cli.cluster.member_changes import change_membership
from trimast.cli.connection import TIMEOUT_DEFAULT_S, Masters
from trimast.cli.errors import InvalidUsage
from trimast.cli.leader import leader_channel
from trimast.model.identity import IdentityKind
from trimast.net.leader_finder import LeaderFinder

CHANGE_TIMEOUT_S: Final = 120.0
RESPONSE_TIMEOUT_S: Final = 2.0


async def admit_masters(own: OwnIdentity, replaced: str = "") -> None:
    """Promote all waiting masters, if that makes the number of voters odd.

    Args:
        replaced: the id of a lost master, which is removed and whose certificate is revoked.
    """
    addresses = tuple(master["grpc"] for master in masters_in(own.directory).values())
    masters = Masters(addresses, TIMEOUT_DEFAULT_S, own.directory)
    voting, waiting = await _voting_and_waiting(masters)
    name = own.identity.name
    if replaced and replaced not in voting:
        raise InvalidUsage(f"{replaced} is not one of the masters {', '.join(sorted(voting))}")
    if name in voting:
        click.echo(f"{name} is already a master")
    elif replaced:
        new = [member for member in waiting if member.id == name]
        await _change(masters, cluster_pb2.ChangeMembersRequest(add=new, remove=[replaced]))
        gone = access_pb2.RevokeIdentity(kind=IdentityKind.MASTER, name=replaced)
        await change_access(masters, access_pb2.AccessCommand(revoke=gone))
    elif (len(voting) + len(waiting)) % 2 == 0:
        click.echo(
            f"{name} is ready, and waits for one more master: an even number would survive no more"
            " failures. Run the same command on another machine. If a current master"
            f" ({', '.join(sorted(voting))}) is lost instead, run: trimast master remove ID"
        )
    else:
        await _change(masters, cluster_pb2.ChangeMembersRequest(add=waiting))


async def admit_waiting(masters: Masters) -> None:
    """Promote waiting masters after a removal, if that makes the number of voters odd."""
    try:
        voting, waiting = await _voting_and_waiting(masters)
    except grpc.aio.AioRpcError:
        return  # Only administrators may list waiting masters. The removal has succeeded.
    if waiting and (len(voting) + len(waiting)) % 2:
        await _change(masters, cluster_pb2.ChangeMembersRequest(add=waiting))


async def _voting_and_waiting(masters: Masters) -> tuple[set[str], list[cluster_pb2.Member]]:
    async with leader_channel(masters) as channel:
        members = await cluster_pb2_grpc.ClusterStub(channel).ListMembers(
            cluster_pb2.ListMembersRequest()
        )
        access = await access_pb2_grpc.AccessStub(channel).Show(access_pb2.ShowAccessRequest())
    voting = {member.id for member in members.members}
    others = [
        _member(each.name, each.addresses)
        for each in access.identities
        if each.kind == IdentityKind.MASTER and each.name not in voting
    ]
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        are_waiting = await asyncio.gather(*(_is_waiting(finder, other) for other in others))
    finally:
        await finder.close()
    return voting, [other for other, waits in zip(others, are_waiting, strict=True) if waits]


async def _is_waiting(finder: LeaderFinder, member: cluster_pb2.Member) -> bool:
    """Return whether this master is running and has no cluster data yet.

    Lost and removed masters also have an identity, but must not be counted.
    """
    stub = cluster_pb2_grpc.ClusterStub(finder.channel(member.grpc))
    try:
        reply = await stub.GetLeader(cluster_pb2.GetLeaderRequest(), timeout=RESPONSE_TIMEOUT_S)
    except grpc.aio.AioRpcError:
        return False
    return reply.master_id == member.id and reply.epoch == 0


async def _change(masters: Masters, request: cluster_pb2.ChangeMembersRequest) -> None:
    done = await change_membership(request, masters, CHANGE_TIMEOUT_S)
    names = ", ".join(member.id for member in done.members)
    tolerated = (len(done.members) - 1) // 2
    failures = "failure" if tolerated == 1 else "failures"
    click.echo(f"the masters are {names}; the cluster tolerates {tolerated} {failures}")


def _member(name: str, addresses: str) -> cluster_pb2.Member:
    raft, grpc_address, http = addresses.split("/")
    return cluster_pb2.Member(id=name, raft=raft, grpc=grpc_address, http=http)
