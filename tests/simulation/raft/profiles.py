"""Profiles of random faults."""

from dataclasses import dataclass
from typing import Final

_START = ("start",) * 3
_MEND = ("mend",) * 4


@dataclass(frozen=True, slots=True)
class Profile:
    """A mix of faults and their rate.

    Attributes:
        faults: chosen at random; a fault that is listed twice is twice as likely.
        strikes_per_s: faults per second, on average.
    """

    faults: tuple[str, ...]
    strikes_per_s: float = 4.0


PROFILES: Final = {
    "mixed": Profile(
        (
            *("partition", *_MEND, "reset", "reset", "hold", "hold", "slow_link", "one_way"),
            *("kill", "power", "power_in_write", *_START, "pause", "pause", "transfer", "transfer"),
            *("slow_disk", "broken_disk", "machine_death", "blackout", "short_disk"),
        )
    ),
    # Killed processes, partitions, flapping links, transfers of leadership.
    "links": Profile(
        (
            *("partition", "partition", *_MEND, "flap", "flap", "flap", "one_way", "slow_link"),
            *("kill", "kill", *_START, "pause", "transfer", "transfer", "hold"),
        )
    ),
    # All replicas lose power at once, repeatedly, some during a write.
    "blackouts": Profile(
        (
            *("blackout", "blackout", "blackout_in_write", "blackout_in_write"),
            *("slow_disk", "slow_disk", *_START, "transfer", "hold", *_MEND),
        ),
        strikes_per_s=2.0,
    ),
    # Replicas lose power one after the other; disks are slow or fail.
    "power": Profile(
        (
            *("power", "power", "power_in_write", "power_in_write", "machine_death", *_START),
            *("start", "slow_disk", "slow_disk", "broken_disk", "short_disk", "transfer"),
        )
    ),
    # Possible with TCP: frames of a replaced session still arrive, responses are very late, and
    # pending messages are sent again in a new session.
    "stale": Profile(
        (
            *("replace", "replace", "replace", "reset", "reset", "hold", "hold", "hold"),
            *("slow_link", "slow_link", "pause", "pause", "mend", "transfer", "kill", *_START),
        ),
        strikes_per_s=8.0,
    ),
    # Members are added and removed together with all other faults; disks are emptied or replaced by
    # old copies.
    "members": Profile(
        (
            *("change", "change", "change", "partition", "one_way", *_MEND, "reset", "hold"),
            *("kill", "power", "power_in_write", *_START, "start", "pause", "transfer"),
            *("blackout", "emptied", "old_copy", "take_copy", "slow_disk", "frozen_disk"),
        ),
    ),
    # Worse than TCP: frames of a session are reordered and duplicated.
    "reorder": Profile(
        (
            *("disorder",) * 8,
            *("replace", "replace", "reset", "hold", "hold", "slow_link", "pause", *_MEND),
            *("partition", "transfer", "kill", "power", *_START),
        ),
        strikes_per_s=6.0,
    ),
    # Event loops are blocked for 0.1 to 2 s, while frames wait.
    "turns": Profile(
        (
            *("long_turn",) * 8,
            *("busy_machine",) * 4,
            *("partition", "one_way", *_MEND, "hold", "reset", "slow_link", "pause"),
            *("kill", "power", *_START, "transfer", "transfer", "slow_disk"),
        ),
        strikes_per_s=6.0,
    ),
    # Disks hang, often the leader's, and machines lose power while their disks are behind.
    "stalls": Profile(
        (
            *("frozen_disk", "frozen_disk", "power", "machine_death", "blackout", *_START),
            *("partition", *_MEND, "reset", "transfer"),
        ),
        strikes_per_s=3.0,
    ),
    # Disks of a minority are damaged. These replicas must notice that, and recover with the help of
    # the others.
    "rot": Profile(
        ("rot", "kill", "power", *_START, "start", "partition", *_MEND, "reset", "transfer"),
    ),
}
