"""Detects a leader that the other masters follow but that this machine cannot reach."""

from collections import defaultdict
from dataclasses import dataclass
from typing import Final

from trimast.net.leader_finder import LeaderFinder, NoLeader

_QUERY_TIMEOUT_S: Final = 0.5


class LeaderUnreachable(Exception):
    """There is a leader, but this machine cannot reach it. The message names its address."""


@dataclass(frozen=True, slots=True)
class HiddenLeader:
    """A leader that only other masters can reach.

    Attributes:
        grpc: The leader's address.
        followers: The address of each of its followers, by id; at least one.
    """

    master_id: str
    grpc: str
    followers: dict[str, str]

    def __str__(self) -> str:
        *others, last = sorted(self.followers)
        if others:
            followers_say = f"{', '.join(others)} and {last} say"
        else:
            followers_say = f"{last} says"
        return (
            f"{self.master_id} is the leader, as {followers_say}, but cannot be reached from "
            f"here at {self.grpc}"
        )


async def find_hidden_leader(finder: LeaderFinder) -> HiddenLeader | None:
    """Return the unreachable leader that a reachable master follows, or None."""
    try:
        replies = {a: reply for a, reply in (await finder.poll(_QUERY_TIMEOUT_S)).items() if reply}
    except NoLeader:
        return None
    answered = {reply.master_id for reply in replies.values()}
    followers: dict[tuple[int, str, str], dict[str, str]] = defaultdict(dict)
    for address, reply in replies.items():
        if reply.leader_id and reply.leader_id not in answered:
            leader = reply.term, reply.leader_id, reply.leader_grpc
            followers[leader][reply.master_id] = address
    if not followers:
        return None
    leader = max(followers)  # A follower in an earlier term does not know the later leader yet.
    _, master_id, where = leader
    return HiddenLeader(master_id, where, followers[leader])
