"""Records what happened in a simulated cluster, to check its replicas against."""

from dataclasses import dataclass, field

from trimast.replication.membership import Configuration
from trimast.replication.node.fail_stop import Fatal


class Violation(AssertionError):
    """A guarantee is broken."""


@dataclass
class Ledger:
    """Facts about the whole cluster, independent of what replicas believe.

    Attributes:
        leaders: the leader of each term of each configuration.
        applied: the commands of each index, as first applied anywhere.
        proposed, acknowledged: commands, in order.
    """

    leaders: dict[tuple[int, int], str] = field(default_factory=dict)
    applied: dict[int, tuple[bytes, ...]] = field(default_factory=dict)
    proposed: list[bytes] = field(default_factory=list)
    acknowledged: list[bytes] = field(default_factory=list)
    refused: set[bytes] = field(default_factory=set)
    fatal: list[tuple[str, Fatal]] = field(default_factory=list)
    leadership: list[tuple[float, str, str, int]] = field(default_factory=list)
    configurations: dict[int, Configuration] = field(default_factory=dict)
    captures: int = 0
    installs: list[tuple[str, int]] = field(default_factory=list)

    def fold(self, index: int) -> list[bytes]:
        """The correct state after this entry."""
        entries = sorted((i, commands) for i, commands in self.applied.items() if i <= index)
        return [command for _, commands in entries for command in commands]
