"""Passes operator requests from gRPC and HTTP to the leader, and returns its responses."""

import asyncio
import itertools
import time
from collections.abc import Callable

from msgspec.structs import replace

from trimast.auth.access_log import record_refused
from trimast.auth.principal import ANONYMOUS, Principal, current_principal
from trimast.master.leader.effects import RespondToOperator
from trimast.master.leader.events import (
    CommandRequested,
    ConversionRequested,
    LeaderEvent,
    PauseRequested,
)
from trimast.master.registry.access.auth import RecordAction
from trimast.master.registry.command import Command
from trimast.master.registry.request_outcomes import ClientRequest, RequestOutcome
from trimast.master.registry.requests import RecordOutcome
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.refusal_counts import RefusalCounts
from trimast.master.server.request_access import validate_event_access
from trimast.model.refusal import RefusalReason, Refused

LOST = "leadership was lost before a response, so the outcome is unknown; try again"


class LeadershipLost(Exception):
    def __init__(self) -> None:
        super().__init__(LOST)


class OperatorRequests:
    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._refusals = RefusalCounts(time.monotonic)
        self._requesters: dict[int, tuple[ActiveLeader, str]] = {}
        self._waiting: dict[int, asyncio.Future[RespondToOperator | None]] = {}

    async def execute(
        self, leader: ActiveLeader, event: Callable[[int], LeaderEvent]
    ) -> RespondToOperator:
        """Submit a request to the leader, and return the response.

        The request is refused if the current principal lacks the permission.

        Args:
            event: Creates the event from the request number.

        Raises:
            LeadershipLost: The outcome is unknown.
        """
        number = next(self._numbers)
        request = event(number)
        principal = current_principal()
        error = validate_request_access(principal, request, leader)
        if error is None and (action := _action_of(request)):
            await self.record(leader, action)
            # In the meantime, the task may have finished, and another user may have reused its
            # name.
            error = validate_request_access(principal, request, leader)
        if error is not None:
            record_refused(_describe(request), error)
            return RespondToOperator(number, Refused(RefusalReason.NOT_ALLOWED, error), 0)
        if isinstance(request, CommandRequested) and not request.by:
            request = replace(
                request,
                by=principal.by,
                is_enrolled=principal.is_enrolled,
                is_refusal_folded=self._refusals.is_folded(principal.by),
            )
            # The count must not depend on a client that waits for its response.
            self._requesters[number] = (leader, principal.by)
        return await self._submit_and_wait(leader, number, request)

    async def record(self, leader: ActiveLeader, action: str) -> None:
        """Record an action in the audit logs of all masters, if no command names its user.

        Call this before the action, because the action may end the leadership.

        Raises:
            LeadershipLost: The outcome is unknown.
        """
        by = current_principal().by
        if by:
            number = next(self._numbers)
            record = CommandRequested(number, RecordAction(action), by)
            await self._submit_and_wait(leader, number, record)

    async def record_outcome(
        self, leader: ActiveLeader, request: ClientRequest, outcome: RequestOutcome
    ) -> RespondToOperator:
        """Commit a `RecordOutcome`, which needs no permission. Raises LeadershipLost."""
        number = next(self._numbers)
        event = CommandRequested(number, RecordOutcome(outcome), client_request=request)
        return await self._submit_and_wait(leader, number, event)

    async def commit_own(self, leader: ActiveLeader, command: Command) -> RespondToOperator:
        """Commit a command that the leader has decided on itself. Raises LeadershipLost."""
        number = next(self._numbers)
        return await self._submit_and_wait(leader, number, CommandRequested(number, command))

    async def _submit_and_wait(
        self, leader: ActiveLeader, number: int, event: LeaderEvent
    ) -> RespondToOperator:
        future: asyncio.Future[RespondToOperator | None] = (
            asyncio.get_running_loop().create_future()
        )
        self._waiting[number] = future
        try:
            leader.submit(event)
            response = await future
        finally:
            self._waiting.pop(number, None)
        if response is None:
            raise LeadershipLost
        outcome = response.outcome
        if isinstance(outcome, Refused) and outcome.reason is RefusalReason.STALE_EPOCH:
            raise LeadershipLost
        return response

    def resolve(self, effect: RespondToOperator) -> None:
        future = self._waiting.pop(effect.request, None)
        if future is not None and not future.done():
            future.set_result(effect)
        requester = self._requesters.pop(effect.request, None)
        if requester is not None and effect.index and isinstance(effect.outcome, Refused):
            self._count_refusal(*requester)

    def _count_refusal(self, leader: ActiveLeader, user: str) -> None:
        summary = self._refusals.record(user)
        if summary is not None and user:
            record = CommandRequested(0, RecordAction(summary), user)
            asyncio.get_running_loop().call_soon(leader.submit, record)

    def fail_all(self) -> None:
        """Fail all pending requests after leadership is lost.

        They may or may not still be committed.
        """
        self._requesters.clear()
        waiting = self._waiting
        self._waiting = {}
        for future in waiting.values():
            if not future.done():
                future.set_result(None)


def _describe(event: LeaderEvent) -> str:
    if isinstance(event, CommandRequested):
        return str(event.command)
    return _action_of(event) or type(event).__name__


def validate_request_access(
    principal: Principal, event: LeaderEvent, leader: ActiveLeader
) -> str | None:
    """Return why the principal may not make the request, or None. Local users may do everything."""
    if principal == ANONYMOUS:
        return "the caller is not authenticated"
    if principal.kind is None:
        return None
    return validate_event_access(principal, event, leader.state.registry)


def _action_of(event: LeaderEvent) -> str:
    """Return the action for the audit log, or "" if the event's command records its user."""
    match event:
        case PauseRequested():
            verb = "pause" if event.paused else "resume"
            return f"{verb} task {event.task_id}"
        case ConversionRequested():
            operation = event.operation
            return f"{operation.kind} {operation.resources} on agent {event.agent_id}"
        case _:
            return ""
