"""Commands of operators are carried out, or refused with a reason."""

import asyncio
from collections.abc import Callable

import pytest
import structlog
from aiohttp.test_utils import make_mocked_request

from master.edge.leadership import ActiveLeader
from master.edge.mesos.operator_commands import OperatorCommands, log_command
from master.edge.operator_requests import OperatorRequests
from master.leader.effects import AnswerOperator
from master.leader.events import CommandRequested, LeaderEvent
from master.registry.frameworks import RemoveFramework
from master.registry.outcome import APPLIED, Outcome, refused
from protos.mesos.v1.master import master_pb2
from trimast.edge.mesos.calls import Refusal
from trimast.model.ids import FrameworkId
from trimast.model.refusal import RefusalReason


def ordered(outcome: Outcome | None) -> int:
    """Status of a TEARDOWN with this outcome; None: leadership is lost before."""
    operator_requests = OperatorRequests()

    def submit(event: LeaderEvent) -> None:
        assert isinstance(event, CommandRequested)
        assert event.command == RemoveFramework(FrameworkId("f"), None)
        if outcome is None:
            operator_requests.fail_all()
        else:
            operator_requests.resolve(AnswerOperator(event.request, outcome, 1))

    call = master_pb2.Call(type=master_pb2.Call.TEARDOWN)
    call.teardown.framework_id.value = "f"
    response = asyncio.run(OperatorCommands(operator_requests).execute(reign_of(submit), call))
    assert (response.body, "Content-Type" in response.headers) == (None, False)
    return response.status


def reign_of(submit: Callable[[LeaderEvent], None]) -> ActiveLeader:
    return ActiveLeader(None, None, submit, began_at_ms=0)  # type: ignore[arg-type]


def test_successful_commands_are_answered() -> None:
    assert ordered(APPLIED) == 200


@pytest.mark.parametrize(
    ("outcome", "status", "text"),
    [
        (refused(RefusalReason.FRAMEWORK_UNKNOWN, "f"), 400, "No framework found"),
        (refused(RefusalReason.OVERLOADED, "too busy"), 503, "too busy"),
        (None, 503, "leadership was lost"),
    ],
)
def test_failed_commands_are_answered_with_the_reason(
    outcome: Outcome | None, status: int, text: str
) -> None:
    with pytest.raises(Refusal, match=text) as refusal:
        ordered(outcome)
    assert refusal.value.status == status


def test_commands_are_logged_with_their_principal() -> None:
    with structlog.testing.capture_logs() as lines:
        log_command(make_mocked_request("POST", "/api/v1"), "TEARDOWN")
    [line] = lines
    assert (line["event"], line["command"], line["principal"]) == (
        "operator_command_received",
        "TEARDOWN",
        "",
    )
