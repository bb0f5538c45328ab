"""Groups tasks by framework, and into active, unreachable and completed."""

from collections import defaultdict
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, Final

from master.registry.records import TaskRecord
from master.views.registry_view import RegistryView
from trimast.model.ids import FrameworkId
from trimast.model.offer import Offer
from trimast.model.task_lifecycle import TaskState

STEP: Final = 1_000
"""Number of records to process before other work may run."""

Tasks = dict[FrameworkId, list[TaskRecord]]


def _lists() -> Tasks:
    return defaultdict(list)


@dataclass(slots=True)
class Groups:
    """Tasks and offers by framework.

    Attributes:
        active: Includes terminated tasks whose terminal update is not acknowledged yet.
    """

    active: Tasks = field(default_factory=_lists)
    unreachable: Tasks = field(default_factory=_lists)
    completed: Tasks = field(default_factory=_lists)
    offers: dict[FrameworkId, list[Offer]] = field(default_factory=dict)


def group(view: RegistryView) -> Generator[Any, None, Groups]:
    """Group the tasks and offers of a view. Yield "" periodically to let other work run."""
    groups = Groups()
    for number, task in enumerate(view.tasks, 1):
        is_unreachable = view.state_of(task) is TaskState.UNREACHABLE
        (groups.unreachable if is_unreachable else groups.active)[task.framework_id].append(task)
        if number % STEP == 0:
            yield ""
    for number, task in enumerate(view.completed_tasks, 1):
        groups.completed[task.framework_id].append(task)
        if number % STEP == 0:
            yield ""
    for offer in view.offers:
        groups.offers.setdefault(offer.framework_id, []).append(offer)
    return groups
