"""Promotes new masters in pairs, because an even number of voters tolerates no more failures."""

import asyncio
import time
from random import Random
from typing import Final

import click
import grpc.aio

from protos.trimast.v1 import access_pb2, cluster_pb2, cluster_pb2_grpc
from trimast.auth.identity_directory import masters_in
from trimast.cli.auth.audit import fetch_members
from trimast.cli.auth.requests import change_access, show_access
from trimast.cli.cluster.member_changes import change_membership, validate_ready
from trimast.cli.connection import TIMEOUT_DEFAULT_S, Masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines.directories import Endpoint, Machine
from trimast.model.identity import IdentityKind
from trimast.net.leader_finder import LeaderFinder

CHANGE_TIMEOUT_S: Final = 120.0
RESPONSE_TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.1
_TRANSIENT: Final = frozenset({grpc.StatusCode.FAILED_PRECONDITION, grpc.StatusCode.UNAVAILABLE})


async def admit_master(here: Machine, name: str, endpoint: Endpoint, replaced: str = "") -> None:
    """Make this machine's master a voter and wait until it is ready, unless it lacks a partner.

    Args:
        replaced: the id of a lost master, which is removed and whose certificate is revoked.
    """
    local = here.master_addresses(endpoint.local)
    own = _member(name, "/".join(here.master_addresses(endpoint.advertised).values()))
    others = (each["grpc"] for other, each in masters_in(here.identity).items() if other != name)
    masters = Masters(
        (*others, local["grpc"]),
        TIMEOUT_DEFAULT_S,
        here.identity,
        local_http={own.http: local["http"]},
    )
    end_s = time.monotonic() + CHANGE_TIMEOUT_S
    while True:
        try:
            if not await _promote(masters, own, replaced):
                return
            break
        except grpc.aio.AioRpcError as error:  # Other masters may join at the same time.
            is_busy = "in progress" in (error.details() or "")
            if not (is_busy or error.code() in _TRANSIENT) or time.monotonic() >= end_s:
                raise
        await asyncio.sleep(POLL_S)
    if replaced not in {"", name}:
        gone = access_pb2.RevokeIdentity(kind=IdentityKind.MASTER, name=replaced)
        await change_access(masters, access_pb2.AccessCommand(revoke=gone))
    end_s = time.monotonic() + CHANGE_TIMEOUT_S
    while (reason := await _validate_in_service(masters, own)) is not None:
        if time.monotonic() >= end_s:
            raise Failed(
                f"{name} is not in service after {CHANGE_TIMEOUT_S:g} s: {reason}. See its log, and"
                " run this command again"
            )
        await asyncio.sleep(POLL_S)
    _print_members(list(await fetch_members(masters)))


async def _promote(masters: Masters, own: cluster_pb2.Member, replaced: str) -> bool:
    """Add this master and waiting ones to the voters, and return whether it is a voter now."""
    voting, waiting = await _voting_and_waiting(masters, own.id)
    request = cluster_pb2.ChangeMembersRequest()
    if own.id not in voting and not replaced:
        request.add.extend(_for_odd_number(voting, [own, *waiting]))
        if not request.add:
            click.echo(
                f"{own.id} has joined but does not vote yet: it waits for one more master, since an"
                " even number would survive no more failures. Run the same command on another"
                f" machine. If a current master ({', '.join(sorted(voting))}) is lost instead, run:"
                " trimast master remove ID"
            )
            return False
    elif replaced in voting and replaced != own.id:
        request.add.append(own)
        request.remove.append(replaced)
    elif own.id not in voting:
        raise InvalidUsage(f"{replaced} is not one of the masters {', '.join(sorted(voting))}")
    if request.add:
        await change_membership(request, masters, CHANGE_TIMEOUT_S, own_id=own.id)
    return True


def _for_odd_number(
    voting: set[str], waiting: list[cluster_pb2.Member]
) -> list[cluster_pb2.Member]:
    """Return as many of the waiting masters as make the number of voters odd."""
    return waiting if (len(voting) + len(waiting)) % 2 else waiting[:-1]


async def _validate_in_service(masters: Masters, own: cluster_pb2.Member) -> str | None:
    """Return why this master does not count towards the quorum at its address, or None."""
    if error_text := validate_ready(masters, own.http):
        return error_text
    try:
        member = (await fetch_members(masters)).get(own.id)
    except grpc.aio.AioRpcError as error:
        return str(error)
    return None if member and member.raft == own.raft else f"the leader does not know {own.raft}"


async def admit_waiting(masters: Masters) -> None:
    """Promote waiting masters after a removal, if that makes the number of voters odd."""
    try:
        voting, waiting = await _voting_and_waiting(masters)
    except grpc.aio.AioRpcError:
        return  # Only administrators may list waiting masters. The removal has succeeded.
    if new := _for_odd_number(voting, waiting):
        request = cluster_pb2.ChangeMembersRequest(add=new)
        done = await change_membership(request, masters, CHANGE_TIMEOUT_S)
        _print_members([member.id for member in done.members])


async def _voting_and_waiting(
    masters: Masters, own_id: str = ""
) -> tuple[set[str], list[cluster_pb2.Member]]:
    """Return the ids of the voters, and the waiting masters other than `own_id`."""
    voting = set(await fetch_members(masters))
    others = [
        _member(each.name, each.addresses)
        for each in (await show_access(masters)).identities
        if each.kind == IdentityKind.MASTER and each.name not in {*voting, own_id}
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


def _print_members(names: list[str]) -> None:
    tolerated = (len(names) - 1) // 2
    failures = "failure" if tolerated == 1 else "failures"
    click.echo(f"the masters are {', '.join(names)}; the cluster tolerates {tolerated} {failures}")


def _member(name: str, addresses: str) -> cluster_pb2.Member:
    raft, grpc_address, http = addresses.split("/")
    return cluster_pb2.Member(id=name, raft=raft, grpc=grpc_address, http=http)
