"""Streams consistent listings to operators in batches."""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final, Generic, TypeVar

import grpc.aio
from google.protobuf.message import Message

from master.edge.streamed_replies import StreamedReplies, write
from trimast.edge.slicing import Slice, rest
from trimast.edge.wire.batches import in_batches

LISTINGS_MAX: Final = 20
"""The maximum number of concurrent listings. Each holds its unsent rows, 8 MB for a million
tasks.
"""
PORTION_ROWS_MAX: Final = 500

RowT = TypeVar("RowT", bound=Message)

_Context = grpc.aio.ServicerContext[Any, Any]


@dataclass(frozen=True, slots=True)
class RowSource(Generic[RowT]):
    """The rows of one listing.

    Attributes:
        rows: Yields None for a record that was examined but filtered out.
        portion: Creates the message for a batch of rows.
    """

    rows: Iterator[RowT | None]
    portion: Callable[[list[RowT]], Message]


class ListingSender:
    def __init__(self) -> None:
        self._replies = StreamedReplies("listings", LISTINGS_MAX)
        # Only one listing runs at a time, so that many of them cannot block the event loop.
        self._lock = asyncio.Lock()

    async def send(self, context: _Context, begin: Callable[[], RowSource[RowT]]) -> None:
        """Stream a listing to the client.

        Args:
            begin: Called once this listing holds the lock. All rows reflect the state at that
                moment.
        """
        async with self._replies.one_reply(context):
            listing = await self._begin(begin)
            has_sent, has_more = False, True
            while has_more:
                batch, has_more = await self._next_batch(listing.rows)
                for rows in in_batches(batch):
                    await write(context, listing.portion(rows))
                    has_sent = True
            if not has_sent:
                await write(context, listing.portion([]))

    async def _begin(self, begin: Callable[[], RowSource[RowT]]) -> RowSource[RowT]:
        async with self._lock:
            current = Slice()
            listing = begin()
            if current.is_over:
                await rest()
        return listing

    async def _next_batch(self, rows: Iterator[RowT | None]) -> tuple[list[RowT], bool]:
        """Return the next rows, possibly none, and whether more may follow."""
        batch: list[RowT] = []
        async with self._lock:
            current = Slice()
            for row in rows:
                if row is not None:
                    batch.append(row)
                if current.is_over or len(batch) == PORTION_ROWS_MAX:
                    break
            else:
                return batch, False
            await rest()
        return batch, True


def message_of(kind: Callable[..., RowT], row: Any) -> RowT:
    """Convert a row to a protobuf message.

    Args:
        kind: The message type, which has the same fields as the row.
        row: A slotted dataclass. `asdict` would make a deep copy, which takes five times as long.
    """
    return kind(**{name: getattr(row, name) for name in row.__slots__})
