"""Digest of the tasks on an agent, to compare it with the registry in one message."""

import hashlib
from collections.abc import Iterable

from trimast.model.ids import FrameworkId, TaskId
from trimast.model.value import Value


class HeldTask(Value, order=True):
    """A task in an agent's inventory. `fence` is the log index of the accept that launched it."""

    framework_id: FrameworkId
    task_id: TaskId
    fence: int


def inventory_digest(tasks: Iterable[HeldTask]) -> bytes:
    """Return a 32-byte digest that does not depend on the order of the tasks.

    The encoding is unambiguous because ids contain no control characters.
    """
    digest = hashlib.sha256()
    for task in sorted(tasks):
        digest.update(f"{task.framework_id}\n{task.task_id}\n{task.fence}\n".encode())
    return digest.digest()
