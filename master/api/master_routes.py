"""The routes for the leadership and the set of masters."""

from dataclasses import dataclass
from typing import Final

from master.api.router import ApiError, Body, Call, NotLeader, route
from master.server.leader_check import LeaderCheck, transfer_leadership
from replication.replicated_log import TransferOutcome
from trimast.model.access import Verb

_TRANSFER_FAILURES: Final = {
    TransferOutcome.UNKNOWN_REPLICA: "there is no such master",
    TransferOutcome.UNREACHABLE: "the leader is not connected to that master",
    TransferOutcome.SHORT_OF_SPACE: "that master is short of disk space; see: trimast status",
    TransferOutcome.IN_PROGRESS: "another transfer is in progress",
    TransferOutcome.TIMED_OUT: "that master did not take over in time; see: trimast status",
}


class TransferRequest(Body, frozen=True):
    """The next leader.

    Attributes:
        to: Its id. By default, the most up-to-date master takes over.
    """

    to: str = ""


@dataclass(frozen=True, slots=True)
class Leader:
    """The leading master.

    Attributes:
        id: Its id.
    """

    id: str


@dataclass(frozen=True, slots=True)
class MasterRoutes:
    leader_check: LeaderCheck

    @route("POST", "/v1/leader/transfer", Verb.OPERATE)
    async def transfer_leader(self, call: Call, body: TransferRequest) -> Leader:
        """Transfer the leadership to another master, and wait for it. No request is lost."""
        own_id, replicated_log = (
            self.leader_check.directory.own_id,
            self.leader_check.replicated_log,
        )
        if body.to != own_id:
            await call.audit(f"transfer leadership to {body.to[:64] or 'anybody'}")
            outcome = await transfer_leadership(replicated_log, to=body.to or None)
            if outcome is TransferOutcome.NOT_LEADING:
                raise NotLeader
            if outcome is not TransferOutcome.TRANSFERRED:
                status = 404 if outcome is TransferOutcome.UNKNOWN_REPLICA else 409
                raise ApiError(status, f"{own_id} still leads: {_TRANSFER_FAILURES[outcome]}")
        return Leader(replicated_log.status().leader_id or "")
