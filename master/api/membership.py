"""Adds, removes and replaces masters at an operator's request, and reports progress."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Any, Final

import grpc
import grpc.aio

from master.server.grpc_status import abort, status_of
from master.server.leader_check import LeaderCheck, await_callback
from master.server.peers import MasterAddress
from protos.trimast.v1 import cluster_pb2
from replication.config import ID_PATTERN, PeerAddress
from replication.membership import (
    ChangeOutcome,
    ChangeRefused,
    Configuration,
    MembershipChange,
    MembershipStatus,
    NewMember,
)
from trimast.model.addresses import split_host_port

_Context = grpc.aio.ServicerContext[Any, Any]

_PROGRESS_S: Final = 0.5


def members_reply(leader_check: LeaderCheck) -> cluster_pb2.ListMembersReply:
    status = leader_check.replicated_log.membership()
    return cluster_pb2.ListMembersReply(
        configuration=status.configuration.number,
        members=_members(leader_check, status.configuration),
        learners=_learners(status),
        master_id=leader_check.directory.own_id,
        disk_id=status.disk_id,
        votes=status.is_voter,
    )


async def change_members(
    leader_check: LeaderCheck, request: cluster_pb2.ChangeMembersRequest, context: _Context
) -> AsyncIterator[cluster_pb2.ChangeMembersProgress]:
    """Change the membership and yield progress. On failure, abort the call with the reason."""
    replicated_log = leader_check.replicated_log
    try:
        change = _parse_change(request)
    except ValueError as error:
        await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
    task = asyncio.create_task(await_callback(partial(replicated_log.change_members, change)))
    while not (await asyncio.wait([task], timeout=_PROGRESS_S))[0]:
        learners = _learners(replicated_log.membership())
        yield cluster_pb2.ChangeMembersProgress(learners=learners)
    outcome: ChangeOutcome = task.result()
    if isinstance(outcome, ChangeRefused):
        await abort(context, status_of(outcome.cause), outcome.detail)
    configuration = outcome.configuration
    done = cluster_pb2.ListMembersReply(
        configuration=configuration.number, members=_members(leader_check, configuration)
    )
    yield cluster_pb2.ChangeMembersProgress(done=done)


def _members(leader_check: LeaderCheck, configuration: Configuration) -> list[cluster_pb2.Member]:
    members: list[cluster_pb2.Member] = []
    for name, member in configuration.members.items():
        address = leader_check.directory.address_of(name, member)
        where = {"raft": address.raft, "grpc": address.grpc, "http": address.http}
        members.append(cluster_pb2.Member(id=name, disk_id=member.disk_id, **where))
    return members


def _parse_change(request: cluster_pb2.ChangeMembersRequest) -> MembershipChange:
    added: dict[str, NewMember] = {}
    for member in request.add:
        if not ID_PATTERN.fullmatch(member.id):
            raise ValueError(f"{member.id!r} is not a valid master id")
        for address in (member.raft, member.grpc, member.http):
            split_host_port(address)
        note = MasterAddress(member.raft, member.grpc, member.http).note
        added[member.id] = NewMember(PeerAddress(*split_host_port(member.raft)), note)
    return MembershipChange(added, frozenset(request.remove))


def _learners(status: MembershipStatus) -> list[cluster_pb2.Learner]:
    return [cluster_pb2.Learner(id=name, lacks=lacks) for name, lacks in status.learners.items()]
