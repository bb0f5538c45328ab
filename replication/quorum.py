"""Quorum sizes. Every guarantee of Raft depends on any two majorities sharing a member.

A committed entry is on a majority of disks, and a leader has the votes of a majority. So one of its
voters has the entry, and votes only for a candidate that has it too (Ongaro, "Consensus: Bridging
Theory and Practice", 2014, section 3.6.3).
"""


def majority_of(members: int) -> int:
    """Return the size of the smallest majority: 2 of 3, 3 of 4, 3 of 5."""
    return members // 2 + 1


def is_majority(count: int, members: int) -> bool:
    return count >= majority_of(members)


def intersects_every_majority(count: int, members: int) -> bool:
    """Return whether every majority includes at least one of `count` given members."""
    return count + majority_of(members) > members
