"""Reports that are queued for the link to the master, grouped by task."""

from collections.abc import Iterable

from trimast.model.ids import FrameworkId, TaskId
from trimast.model.status_update import StatusUpdate


class UnsentReports:
    """A queue of tasks, each with its reports in order."""

    def __init__(self) -> None:
        self._by_task: dict[tuple[FrameworkId, TaskId], list[StatusUpdate]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def put(self, reports: Iterable[StatusUpdate]) -> None:
        for report in reports:
            self._by_task.setdefault((report.framework_id, report.task_id), []).append(report)
            self._count += 1

    def take(self, count_max: int) -> list[StatusUpdate]:
        """Remove and return the reports for one message, oldest task first.

        A task's reports stay in one message unless they alone exceed `count_max`, because the
        masters commit the reports of one message together.
        """
        taken: list[StatusUpdate] = []
        while self._by_task:
            task, reports = next(iter(self._by_task.items()))
            if taken and len(taken) + len(reports) > count_max:
                break
            del self._by_task[task]
            taken += reports[:count_max]
            if len(reports) > count_max:
                # Its later reports stay at the front, to keep the order.
                self._by_task = {task: reports[count_max:], **self._by_task}
                break
        self._count -= len(taken)
        return taken
