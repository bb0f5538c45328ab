"""The unacknowledged reports about one task, and the newest one of each state."""

from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from trimast.model.status_update import StatusUpdate

STATES_MAX: Final = 6


@dataclass(slots=True)
class UpdateStream:
    """The reports about one task, which are sent in order and only after they are on disk.

    Attributes:
        made: The sequence number of the newest report, starting at 1.
        written: Reports up to this sequence number are on disk.
        sent: Reports up to this sequence number were sent over the current link.
        attempts: The number of resends without an acknowledgement.
        statuses: The newest report of each state since the agent started, without its data.
    """

    unacknowledged: list[StatusUpdate] = field(default_factory=list)
    made: int = 0
    written: int = 0
    sent: int = 0
    attempts: int = 0
    statuses: tuple[StatusUpdate, ...] = field(default=(), compare=False)

    @property
    def settled(self) -> int:
        """All reports up to this sequence number are acknowledged."""
        return self.unacknowledged[0].sequence - 1 if self.unacknowledged else self.made

    def add(self, update: StatusUpdate) -> None:
        assert update.sequence == self.made + 1
        self.made += 1
        self.unacknowledged.append(update)
        self._note(update)

    def withdraw(self, update: StatusUpdate) -> None:
        """Remove the newest report, which was neither written nor sent."""
        assert self.written < update.sequence == self.made
        self.made -= 1
        self.unacknowledged.pop()

    def restore(self, update: StatusUpdate) -> None:
        """Add a report from the journal. Earlier ones are missing if they were acknowledged."""
        if update.sequence > self.made:
            self.made = self.written = update.sequence
            self.unacknowledged.append(update)
            self._note(update)

    def mark_written(self, sequence: int) -> None:
        """Record that the reports up to `sequence` are on disk."""
        assert sequence <= self.made
        self.written = max(self.written, sequence)

    def next_to_send(self) -> list[StatusUpdate]:
        """Return the unsent reports that are on disk, and mark them as sent."""
        ready = [u for u in self.unacknowledged if self.sent < u.sequence <= self.written]
        if ready:
            self.sent = ready[-1].sequence
        return ready

    def rewind(self) -> None:
        """Mark all unacknowledged reports as unsent."""
        self.sent = 0

    def take(self, uuid: bytes) -> StatusUpdate | None:
        """Remove and return an acknowledged report, or None if it is unknown or not on disk."""
        for index, update in enumerate(self.unacknowledged):
            if update.uuid == uuid and update.sequence <= self.written:
                return self.unacknowledged.pop(index)
        return None

    def _note(self, update: StatusUpdate) -> None:
        before = self.statuses
        if before and before[-1].state is update.state:
            before = before[:-1]
        bare = replace(update, data=b"") if update.data else update
        self.statuses = (*before, bare)[-STATES_MAX:]
