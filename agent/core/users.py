"""Decides which Unix users tasks may run as on this agent."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from trimast.model.agent_link import RunTask
from trimast.model.task import ExecutorKind
from trimast.model.value import Value

IMAGE_UIDS: Final = 65_536
"""The number of uids that an image may use."""
CLIENT: Final = "client:"
"""The prefix of the Unix user that the agent creates for a cluster user, as in `client:ann`.

Real user names never contain a colon.
"""


class TaskUsers(Value):
    """The policy for the Unix users of tasks.

    Attributes:
        allowed: The allowed user names, or None to allow every local user.
        default: The user for tasks that name none, or "" for the agent's own user.
        per_client: True to give each cluster user a dedicated Unix user instead of `default`.
    """

    allowed: tuple[str, ...] | None = None
    default: str = ""
    per_client: bool = False

    def validate_user(self, user: str) -> str | None:
        """Return an error if tasks may not run as this user. The default, "", is always allowed."""
        if not user or self.allowed is None or user in self.allowed:
            return None
        return (
            f"Tasks may not run as user '{user}' on this agent, only as {', '.join(self.allowed)}:"
            " name one of these, or none, or change the agent's --task-users"
        )

    def with_default(self, run: RunTask) -> RunTask:
        user = run.user or self._default_of(run)
        if user == run.user:
            return run
        return replace(run, user=user)

    def validate_task(self, run: RunTask) -> str | None:
        """Return an error if a task's command, executor or checks name a forbidden user."""
        if self.allowed is None:
            return None
        named = (user for user in _users_in(run) if user != self._default_of(run))
        return next(filter(None, map(self.validate_user, named)), None)

    def _default_of(self, run: RunTask) -> str:
        if self.per_client and run.owner:
            return f"{CLIENT}{run.owner}"
        return self.default


EVERY_USER: Final = TaskUsers()


def _users_in(run: RunTask) -> Iterator[str]:
    info = run.task
    command = run.task.command
    if info.executor is not None and info.executor.kind is ExecutorKind.CUSTOM:
        command = info.executor.command or command
    yield command.user or run.user
    checks = [info.check]
    if info.health_check is not None:
        checks.append(info.health_check.check)
    for check in checks:
        if check is not None and check.probe.command is not None:
            yield check.probe.command.user
