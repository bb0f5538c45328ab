"""Elects the one machine that founds a cluster. See `docs/decisions/0141`.

Each empty master publishes a ballot, and reads those of the others. Three rules give safety:

1. A vote only moves to a lower id. So a candidate that has voted for another one never returns.
2. A machine takes its vote from another candidate only after it has seen that candidate withdraw.
3. A candidate wins with the votes of a quorum, and a winner never withdraws.

A winner therefore keeps every vote that it has seen, however old the ballots were. Any two quorums
share a machine, so there is no second winner. A ballot must be on disk before it is published.
"""

from collections.abc import Collection

from msgspec.structs import replace

from trimast.model.value import Value


class Ballot(Value):
    """The state of one machine.

    Attributes:
        machine: Its random id. A machine that loses its disk gets another one.
        vote: The id of the machine that should found the cluster; at first its own.
    """

    machine: str
    vote: str
    has_won: bool = False

    @property
    def is_candidate(self) -> bool:
        return self.vote == self.machine


def count_quorum(size: int, addresses: int, *, is_fixed: bool) -> int:
    """Return how many votes a founder needs.

    Args:
        size: The number of masters that are expected.
        addresses: The number of addresses that this machine reads ballots from.
        is_fixed: Whether all machines have the same addresses. DNS may give each machine other
            ones, and the majorities of two different sets need not overlap.
    """
    if is_fixed:
        return max(size, addresses // 2 + 1)
    return max(size, addresses)


def advance_ballot(ballot: Ballot, seen: Collection[Ballot], quorum: int) -> Ballot:
    """Return a machine's next ballot.

    Args:
        seen: One ballot, of any age, from each address that has responded, including its own.
    """
    # A vote for a machine that then dies is lost, so nobody votes before it can be of use.
    if ballot.has_won or len(seen) < quorum:
        return ballot
    supporters = {other.machine for other in seen if other.vote == ballot.machine}
    if ballot.is_candidate and len(supporters) >= quorum:
        return replace(ballot, has_won=True)
    if not can_change_vote(ballot, seen):
        return ballot
    candidates = [other.machine for other in seen if other.is_candidate]
    return replace(ballot, vote=min([ballot.vote, *candidates]))


def can_change_vote(ballot: Ballot, seen: Collection[Ballot]) -> bool:
    """Return whether no other machine can win with this ballot's vote."""
    withdrawn = {other.machine for other in seen if not other.is_candidate}
    return ballot.is_candidate or ballot.vote in withdrawn


def is_candidate_missing(seen: Collection[Ballot]) -> bool:
    """Return whether a vote is bound to a machine that does not respond, and may have won."""
    responding = {ballot.machine for ballot in seen}
    return any(ballot.vote not in responding for ballot in seen)
