"""A range: one task that runs several short instances of a job, one after another.

The task is that of the *first* member, and names the *followers*. All members have its attempt
number and its fence. See docs/decisions/0212-ranges.md.
"""

from typing import Final

from trimast.model.jobs.results import Upload
from trimast.model.task_lifecycle import TaskState
from trimast.model.value import Value

RANGE_MS: Final = 900
"""After this time, a runner starts no further member."""
CUT_MS: Final = 1_250
"""After this time, the agent lets the member that still runs continue as a task of its own."""
MEMBERS_MAX: Final = 512
SUCCESS_MESSAGE: Final = "Command exited with status 0"
RUNNER_BYTES: Final = 8 * 1024 * 1024
"""The memory that a range gets beyond the limit of an instance."""


class Follower(Value):
    """How the command of a member differs from that of the first.

    Attributes:
        command: The value of its command, or None if that is the same.
        arguments: Its arguments, or () if they are the same.
        environment: The variables that have other values.
        outputs: Its patterns of `outputs`, or () if they are the same.
    """

    number: int
    command: str | None = None
    arguments: tuple[str, ...] = ()
    environment: tuple[tuple[str, str], ...] = ()
    outputs: tuple[str, ...] = ()


class MemberRun(Value):
    """A member that has exited with code 0. The figures are those of `Attempt` and `RunSummary`.

    Attributes:
        state, message: Its outcome, which differs if an output is missing or its upload has failed.
            The message of a success is "".
    """

    ended_at_ms: int
    run_ms: int
    cpu_ms: int = 0
    peak_memory_bytes: int = 0
    is_silent: bool = False
    upload: Upload = Upload.NONE
    state: TaskState = TaskState.FINISHED
    message: str = ""

    @property
    def has_succeeded(self) -> bool:
        return self.state is TaskState.FINISHED


class RangeResult(Value):
    """What has become of the members of a range. Those that it omits have never started.

    Attributes:
        runs: The leading members, which have exited with code 0. Their results are in a pack.
        heir: The number of the next member if that has started, and so keeps the sandbox.
        busy_milli: The thousandths of its time in which the range has used or awaited a CPU.
        upload_ms: The time that it took to check and store the results of `runs`.
    """

    runs: tuple[MemberRun, ...] = ()
    heir: int | None = None
    busy_milli: int = 0
    upload_ms: int = 0


class OpenRange(Value):
    """The followers of a task in the registry, until its agent reports on them.

    Attributes:
        withdrawn: The followers that a user has cancelled meanwhile.
        is_given_up: Whether the followers have been released for new attempts.
    """

    followers: tuple[int, ...]
    withdrawn: tuple[int, ...] = ()
    is_given_up: bool = False
