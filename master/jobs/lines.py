"""Instances that are being lined up on agents: the log has not decided about them yet."""

from dataclasses import dataclass, field

from master.registry.jobs.lining_up import PrefetchInstances
from trimast.model.ids import JobName, TaskId


@dataclass(slots=True)
class Lines:
    """
    Attributes:
        extended: the tasks behind which they are lined up.
        numbers: of these instances.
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
