"""Status codes of refusals."""

import grpc
import grpc.aio
import pytest

from master.edge.refusal_status import http_status_of, mesos_status_of, status_of
from replication.membership import ChangeRefusalCause
from replication.replicated_log import TransferOutcome
from trimast.edge.next_leader import Failure, failure_of
from trimast.model.refusal import RefusalReason

LOST = {
    ChangeRefusalCause.NOT_LEADING,
    ChangeRefusalCause.UNKNOWN,
    TransferOutcome.NOT_LEADING,
}
"""With these, another master leads, and the client asks it."""


@pytest.mark.parametrize(
    "why",
    [
        *RefusalReason,
        *ChangeRefusalCause,
        *(why for why in TransferOutcome if why is not TransferOutcome.TRANSFERRED),
    ],
)
def test_clients_do_not_repeat_what_a_leader_has_refused(
    why: RefusalReason | ChangeRefusalCause | TransferOutcome,
) -> None:
    nothing = grpc.aio.Metadata()
    text = "this request caused an internal error"
    error = grpc.aio.AioRpcError(status_of(why), nothing, nothing, text)
    assert failure_of(error) is (Failure.LOST if why in LOST else Failure.ANSWERED)


def test_every_refusal_has_an_http_status() -> None:
    for reason in RefusalReason:
        assert 400 <= mesos_status_of(reason) <= http_status_of(reason) <= 503
