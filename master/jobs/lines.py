"""Tracks prefetches that are proposed but not yet committed."""

from dataclasses import dataclass, field

from master.registry.jobs.lining_up import PrefetchInstances
from trimast.model.ids import JobName, TaskId


@dataclass(slots=True)
class PendingPrefetches:
    """The instances in proposed `PrefetchInstances` commands.

    Attributes:
        extended: The tasks behind which instances are being queued.
        numbers: The numbers of these instances, by job.
    """

    extended: set[TaskId] = field(default_factory=set)
    numbers: dict[JobName, set[int]] = field(default_factory=dict)

    def begin(self, command: PrefetchInstances) -> None:
        self.extended.update(line.behind for line in command.lines)
        self.numbers.setdefault(command.job, set()).update(command.numbers)

    def end(self, command: PrefetchInstances) -> None:
        self.extended.difference_update(line.behind for line in command.lines)
        self.numbers[command.job].difference_update(command.numbers)
        if not self.numbers[command.job]:
            del self.numbers[command.job]
