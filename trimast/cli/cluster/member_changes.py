"""Sends a membership change to the leader, and retries it across failovers."""

import asyncio
import time
from collections.abc import Iterable, Sequence
from dataclasses import replace as changed
from random import Random
from typing import Final

import click
import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, LeaderMissing
from trimast.cli.leader import connect_to_leader
from trimast.net.failover import LEADERS_MAX, Failure, failure_of
from trimast.net.http_peer import detail_in
from trimast.net.leader_finder import LeaderFinder, NoLeader

RETRY_S: Final = 0.2
READY_POLL_S: Final = 0.05
READY_TIMEOUT_S: Final = 2.0


async def change_membership(
    request: cluster_pb2.ChangeMembersRequest,
    masters: Masters,
    retry_timeout_s: float,
    *,
    own_id: str = "",
) -> cluster_pb2.ListMembersReply:
    """Change the membership, retrying the idempotent request after a leader change.

    The change may take minutes and outlive several leaders. Only a leader that fails before
    reporting progress may have crashed because of the request; see `submit_to_leader`.

    Args:
        own_id: A new master on this machine. The caller waits until it is ready, since its
            advertised address may be unreachable from here.
    """
    end_s = time.monotonic() + retry_timeout_s
    failures_without_progress = 0
    while True:
        printed: list[str] = []
        try:
            done = await _request_once(request, masters, printed)
            addresses = tuple(member.grpc for member in done.members)
            await _prove_quorum(changed(masters, addresses=addresses), end_s)
            others = [member for member in request.add if member.id != own_id]
            await _wait_until_ready(masters, others, end_s)
            return done
        except grpc.aio.AioRpcError as error:
            if failure_of(error) is Failure.ANSWERED or time.monotonic() >= end_s:
                raise
            failures_without_progress = 0 if printed else failures_without_progress + 1
            if failures_without_progress == LEADERS_MAX:
                raise Failed(
                    f"{LEADERS_MAX} leaders failed during this request "
                    f"({error.details()}); check their logs for the cause, and the "
                    "outcome with: trimast master list"
                ) from error
            click.echo(f"retrying: {error.details()}", err=True)
            await asyncio.sleep(RETRY_S)


async def _request_once(
    request: cluster_pb2.ChangeMembersRequest, masters: Masters, printed: list[str]
) -> cluster_pb2.ListMembersReply:
    """Send the request once, printing each new progress message and appending it to `printed`."""
    async with connect_to_leader(masters) as leader:
        async for progress in leader.ChangeMembers(request):
            if progress.HasField("done"):
                return progress.done
            text = _progress_text(progress.learners)
            if printed[-1:] != [text]:
                click.echo(text, err=True)
                printed.append(text)
    raise Failed("the leader closed the call without a result; see: trimast master list")


async def _prove_quorum(masters: Masters, end_s: float) -> None:
    """Wait for a commit by the new members, after which the old ones can be shut down."""
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        while True:
            left_s = max(1.0, end_s - time.monotonic())
            try:
                leader = await finder.find(left_s)
                stub = cluster_pb2_grpc.ClusterStub(finder.channel(leader.grpc))
                await stub.ConfirmQuorum(cluster_pb2.ConfirmQuorumRequest(), timeout=left_s)
                return
            except (grpc.aio.AioRpcError, NoLeader) as error:
                if time.monotonic() >= end_s:
                    raise LeaderMissing(
                        f"the change was made, but the new masters have not committed yet: {error}"
                    ) from error
            await asyncio.sleep(RETRY_S)
    finally:
        await finder.close()


async def _wait_until_ready(
    masters: Masters, added: Iterable[cluster_pb2.Member], end_s: float
) -> None:
    """Wait until the new members have all state, since only then may an old one fail."""
    for member in added:
        while error := await asyncio.to_thread(validate_ready, masters, member.http):
            if time.monotonic() >= end_s:
                raise Failed(f"the change was made, but {member.id} is not ready yet: {error}")
            await asyncio.sleep(READY_POLL_S)


def validate_ready(masters: Masters, http: str) -> str | None:
    """Return why the master at this address is not ready, or None. It blocks."""
    try:
        with masters.master_at(http).connect(READY_TIMEOUT_S) as connection:
            response = connection.ask("GET", "/ready", timeout_s=READY_TIMEOUT_S)
    except (OSError, ValueError) as error:
        return f"{http} does not respond: {error}"
    return None if response.status == 200 else detail_in(response.body)


def _progress_text(learners: Sequence[cluster_pb2.Learner]) -> str:
    if not learners:
        return "waiting for the commit"
    return "; ".join(
        f"{learner.id} is {learner.lacks} entries behind"
        if learner.HasField("lacks")
        else f"{learner.id} has not been reached yet"
        for learner in learners
    )
