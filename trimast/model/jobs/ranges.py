"""A range: one task that runs several short instances of a job, one after another.

The task is that of the *first* member, and names the *followers*. All members have its attempt
number and its fence. See docs/decisions/0212-ranges.md.
"""

from typing import Final

from trimast.model.value import Value

RANGE_MS: Final = 900
"""After this time, a runner starts no further member."""
CUT_MS: Final = 1_250
"""After this time, the agent lets the member that still runs continue as a task of its own."""
MEMBERS_MAX: Final = 512
RUNNER_BYTES: Final = 8 * 1024 * 1024
"""The memory that a range gets beyond the limit of an instance."""


class Follower(Value):
    """How the command of a member differs from that of the first.

    Attributes:
        command: The value of its command, or None if that is the same.
        arguments: Its arguments, or () if they are the same.
        environment: The variables that have other values.
    """

    number: int
    command: str | None = None
    arguments: tuple[str, ...] = ()
    environment: tuple[tuple[str, str], ...] = ()


class MemberRun(Value):
    """A member that has succeeded. The fields are those of `Attempt` and `RunSummary`."""

    ended_at_ms: int
    run_ms: int
    cpu_ms: int = 0
    peak_memory_bytes: int = 0
    is_silent: bool = False


class RangeResult(Value):
    """What has become of the members of a range. Those that it omits have never started.

    Attributes:
        runs: The leading members, which have succeeded. Their results are in a pack.
        heir: The number of the next member if that has started, and so keeps the sandbox.
        busy_milli: The thousandths of its time in which the range has used or awaited a CPU.
    """

    runs: tuple[MemberRun, ...] = ()
    heir: int | None = None
    busy_milli: int = 0


class OpenRange(Value):
    """The followers of a task in the registry, until its agent reports on them.

    Attributes:
        withdrawn: The followers that a user has cancelled meanwhile.
        is_given_up: Whether the followers have been released for new attempts.
    """

    followers: tuple[int, ...]
    withdrawn: tuple[int, ...] = ()
    is_given_up: bool = False
