"""Decides which users tasks may run as on this agent."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from trimast.model.agent_link import RunTask
from trimast.model.executor import ExecutorKind
from trimast.model.value import Value

CLIENT: Final = "client:"
"""Begins the name of a user that the agent makes for a client, as in `client:ann`. No user of a
machine has a colon in the name."""


class TaskUsers(Value):
    """
    Attributes:
        allowed: their names; None for every user of the machine.
        default: the user of tasks that name none; "" for the agent's own.
        per_client: give the tasks of each client that name none a user of their own instead.
    """

    allowed: tuple[str, ...] | None = None
    default: str = ""
    per_client: bool = False

    def why_not(self, user: str) -> str:
        """ "" if tasks may run as this user; "" as a user is the default, and always allowed."""
        if not user or self.allowed is None or user in self.allowed:
            return ""
        return (
            f"Tasks may not run as user '{user}' on this agent, only as {', '.join(self.allowed)}:"
            " name one of these, or none, or change the agent's --task-users"
        )

    def with_default(self, run: RunTask) -> RunTask:
        user = run.user or self._default_of(run)
        return run if user == run.user else replace(run, user=user)

    def why_not_run(self, run: RunTask) -> str:
        """The same for a task: for its command or its executor's, and for those of its checks."""
        if self.allowed is None:
            return ""
        named = (user for user in _users_in(run) if user != self._default_of(run))
        return next(filter(None, map(self.why_not, named)), "")

    def _default_of(self, run: RunTask) -> str:
        return f"{CLIENT}{run.owner}" if self.per_client and run.owner else self.default


EVERY_USER: Final = TaskUsers()


def _users_in(run: RunTask) -> Iterator[str]:
    info, command = run.task, run.task.command
    if info.executor is not None and info.executor.kind is ExecutorKind.CUSTOM:
        command = info.executor.command or command
    yield command.user or run.user
    health_check = None if info.health_check is None else info.health_check.check
    for check in (info.check, health_check):
        if check is not None and check.probe.command is not None:
            yield check.probe.command.user
