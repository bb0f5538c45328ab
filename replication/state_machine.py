"""The interface of a replicated state machine, which applies the same commands on every replica."""

from collections.abc import Iterator
from typing import Protocol


class SnapshotUnreadable(Exception):
    """A newer release wrote the snapshot, or it is invalid."""


class Capture(Protocol):
    """An immutable view of the state after one entry."""

    def chunks(self) -> Iterator[bytes]:
        """Yield the encoded state. Equal states must yield equal bytes.

        This is called once, in another thread, while commands are applied. The thread yields to the
        event loop after each chunk, so a chunk should take about a millisecond. A chunk has 1 byte
        to 512 MiB.
        """


class Restoration(Protocol):
    """A state that is being built from a snapshot, while the current one is still in use."""

    def take(self, chunk: bytes) -> None:
        """Load the next chunk that `Capture.chunks` yielded, possibly on another replica.

        This runs in another thread, so it must not touch anything that the event loop uses.

        Raises:
            SnapshotUnreadable: The chunk is invalid. The current state is unchanged.
        """

    def install(self) -> None:
        """Replace the current state. This is called on the event loop, after the last chunk."""


class StateMachine(Protocol):
    """A deterministic state machine. It must not block or use clocks, randomness or I/O."""

    def apply(self, index: int, command: bytes) -> object:
        """Apply a committed command, and return the result for `Committed.result`.

        This is called once for every command on every replica, in log order. It must not raise for
        any input; an invalid command gets a refusal as its result. An exception is a bug and stops
        the process.

        Args:
            index: The position in the log, which the commands of one entry share.
            command: The bytes that were proposed.
        """

    def capture(self) -> Capture:
        """Capture the state for a snapshot. This runs on the event loop and may take a few ms."""

    def restore(self, index: int) -> Restoration:
        """Begin to restore a snapshot that includes all entries up to `index`."""
