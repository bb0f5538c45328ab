"""A gRPC context for methods that write their replies themselves."""

import asyncio

import grpc
from google.protobuf.message import Message


class Aborted(Exception):
    """Raised when a call is aborted, as in gRPC."""


class FakeContext[MessageT: Message]:
    """The context of one gRPC call, whose client can stop reading.

    Attributes:
        may_go_on: Set while the client reads.
        code: Status with which the call was aborted.
    """

    def __init__(self) -> None:
        self.sent: list[MessageT] = []
        self.may_go_on = asyncio.Event()
        self.may_go_on.set()
        self.code: grpc.StatusCode | None = None

    async def write(self, message: MessageT) -> None:
        await self.may_go_on.wait()
        self.sent.append(message)

    async def abort(self, code: grpc.StatusCode, detail: str, _trailing: object = ()) -> None:
        self.code = code
        raise Aborted(detail)

    def peer(self) -> str:
        return "test"
