"""Rejects requests that previously caused an internal error, without handling them again."""

from dataclasses import replace

from master.leader.accepting import on_offers_accepted
from master.leader.effects import CloseFrameworkStream, LeaderEffect, SendOrder
from master.leader.events import FrameworkSubscribed, OffersAccepted, RequestRefused
from master.leader.requests import request_number, respond_to_request
from master.leader.state import LeaderState
from master.leader.steps import InvalidGroup, InvalidOperation, InvalidTask, Step, TaskGroup
from trimast.model.agent_link import AgentRejected, Hello
from trimast.model.operation import Operation
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.task import TaskInfo


def on_request_refused(
    state: LeaderState, event: RequestRefused, now_ms: int
) -> list[LeaderEffect]:
    """Reject the request. One that expects no response is dropped, as if it had been lost."""
    request, why = event.request, event.why
    match request:
        case OffersAccepted():
            steps = tuple(_invalid(step, why) for step in request.launches)
            return on_offers_accepted(state, replace(request, launches=steps), now_ms)
        case FrameworkSubscribed():
            return [CloseFrameworkStream(request.stream_id, why)]
        case Hello():
            return [SendOrder(request.link_id, AgentRejected(why))]
        case _:
            refused = Refused(RefusalReason.INTERNAL_ERROR, why)
            return respond_to_request(request_number(request), refused)


def _invalid(step: Step, why: str) -> Step:
    match step:
        case TaskInfo():
            return InvalidTask(step.task_id, why)
        case TaskGroup():
            return InvalidGroup(tuple(task.task_id for task in step.tasks), why)
        case Operation():
            return InvalidOperation(step.kind, why, step.operation_id)
        case _:
            return step
