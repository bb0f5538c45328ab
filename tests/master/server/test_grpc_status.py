"""Status codes of refusals."""

import asyncio
from typing import Any, cast

import grpc
import grpc.aio
import pytest
from google.protobuf.message import Message

from tests.harness.master.fake_context import Aborted, FakeContext
from trimast.master.server.grpc_status import (
    TEXT_CHARS_MAX,
    abort,
    http_status_of,
    mesos_status_of,
    status_of,
)
from trimast.model.refusal import RefusalReason
from trimast.net.grpc.failover import Failure, failure_of


class AbortedCall:
    """The context of a call, whose `abort` raises the error that its client would get."""

    async def abort(
        self, code: grpc.StatusCode, text: str, trailing_metadata: tuple[tuple[str, str], ...] = ()
    ) -> None:
        trailers = grpc.aio.Metadata(*trailing_metadata)
        raise grpc.aio.AioRpcError(code, grpc.aio.Metadata(), trailers, text)


@pytest.mark.parametrize("reason", RefusalReason)
def test_clients_do_not_repeat_what_a_leader_has_refused(reason: RefusalReason) -> None:
    context = AbortedCall()
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        asyncio.run(abort(cast(Any, context), status_of(reason), "no"))
    error = raised.value
    assert failure_of(error) is Failure.ANSWERED


def test_every_refusal_has_an_http_status() -> None:
    for reason in RefusalReason:
        assert 400 <= mesos_status_of(reason) <= http_status_of(reason) <= 503


@pytest.mark.parametrize(
    ("text", "sent"),
    [
        ("no task t", "no task t"),
        ("no task caf\udce9", r"no task caf\udce9"),
        ("x" * 100_000, "x" * TEXT_CHARS_MAX + "…"),
    ],
)
def test_a_text_of_the_client_is_made_fit(text: str, sent: str) -> None:
    context: FakeContext[Message] = FakeContext()
    with pytest.raises(Aborted) as aborted:
        asyncio.run(abort(context, grpc.StatusCode.NOT_FOUND, text))  # type: ignore[arg-type]
    assert str(aborted.value) == sent
