"""One replica of a simulated cluster. The test acts as its peers."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from trimast.replication.health import HealthReport
from trimast.replication.transport import wire
from trimast.replication.transport.messages import Append, Body, Envelope, ReplicaInfo

Entry = tuple[bytes, int, int]


def entries(*terms: int, after: int = 1) -> tuple[Entry, ...]:
    """Return empty entries of these terms, from index `after` + 1 on."""
    return tuple((b"\x01", index, term) for index, term in enumerate(terms, after + 1))


def envelope_of(frame: bytes) -> Envelope:
    message = wire.decode(frame)
    assert isinstance(message, Envelope)
    return message


def body_of(frame: bytes) -> Body | None:
    """Return the Raft message in a frame, or None for a notice or a health report."""
    message = wire.decode(frame)
    return message.body if isinstance(message, Envelope) else None


def info_of(peer: str, *, configuration: int = 1) -> ReplicaInfo:
    """Return the info of a member of the first configuration."""
    return ReplicaInfo(configuration, f"{peer}1", starts=9, incarnation=9, term=1_000)


class LoneReplica:
    """A replica whose messages are recorded instead of delivered.

    Attributes:
        sent: All messages of the replica except health reports, with their receivers.
    """

    def __init__(self, world: World, replica: Replica) -> None:
        self.world = world
        self.replica = replica
        self.sent: list[tuple[str, Envelope]] = []
        self._sequence = 0

    def receive(self, peer: str, term: int, body: Body, *, echo: int = 0) -> None:
        """Deliver a message, and wait until a new term or vote allows a response."""
        self.replica.received(peer, wire.encode(Envelope(term, echo, body)))
        self.store_ballot()

    def store_ballot(self) -> None:
        wal = self.replica.wal
        if not wal.is_ballot_durable and not self.replica.is_disk_frozen:
            self.replica._after()
            self.world.run(10.0, until=lambda: wal.is_ballot_durable)

    def campaign(self) -> None:
        """Request votes without a pre-vote."""
        self.replica.engine._instance.elections._campaign()
        self.store_ballot()

    def receive_append(
        self,
        peer: str,
        term: int,
        prev: tuple[int, int],
        new: tuple[Entry, ...],
        *,
        commit: int = 1,
    ) -> None:
        self._sequence += 1
        self.receive(peer, term, Append(self._sequence, prev[0], prev[1], commit, new))

    def run(self, for_s: float) -> None:
        self.world.run(for_s)

    def sent_to(self, peer: str) -> list[Body]:
        return [envelope.body for receiver, envelope in self.sent if receiver == peer]

    @property
    def terms(self) -> list[int]:
        """The terms of the log, from index 1 on."""
        return [term for _, _, term in self.replica.wal[:]]


@contextmanager
def lone_replica(name: str = "b", names: str = "abc", **settings: Any) -> Iterator[LoneReplica]:
    with simulated(0, names, **settings) as world:
        for other in names:
            if other != name:
                world.replicas[other].crash(power=False)
        world.run(0.1)
        replica = world.replicas[name]
        lone = LoneReplica(world, replica)

        def note(_: str, receiver: str, frame: bytes) -> None:
            if not isinstance(wire.decode(frame), HealthReport):
                lone.sent.append((receiver, envelope_of(frame)))

        for other in names:
            if other != name:
                replica.session_closed(other, by_peer=False)
                replica.session_opened(other, info_of(other))
        world.run(0.1, until=lambda: replica.wal.is_flushed)
        world.network.on_send = note
        yield lone
