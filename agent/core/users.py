"""Chooses the Unix user of a task; see docs/decisions/0018-users-of-tasks.md."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from trimast.model.access import role_of_team
from trimast.model.accounts import UnixAccount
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

    A mapping comes first: its user runs as nothing else, and nobody else runs as its account.

    Attributes:
        allowed: The names that a task without a mapping may choose, or None for all.
        default: The user for such a task that names none, or "" for the agent's own user.
        per_client: True to give each cluster user a dedicated Unix user instead of `default`.
        can_separate: Whether there are dedicated users for those who must not get `default`.
        own: The name of the agent's own user.
        logins: The mapped accounts by cluster user.
        holders: The reverse of `logins`.
    """

    allowed: tuple[str, ...] | None = None
    default: str = ""
    per_client: bool = False
    can_separate: bool = False
    own: str = ""
    logins: Mapping[str, str] = {}
    holders: Mapping[str, str] = {}

    def with_accounts(self, accounts: Iterable[UnixAccount]) -> TaskUsers:
        logins = {account.user: account.login for account in accounts if account.login}
        return replace(self, logins=logins, holders={login: user for user, login in logins.items()})

    def with_default(self, run: RunTask) -> RunTask:
        if run.user and run.user != self.logins.get(run.owner):
            return run
        user = self._default_of(run.owner)
        if user == run.user:
            return run
        return replace(run, user=user)

    def validate_task(self, run: RunTask) -> str | None:
        """Return an error if a task's command, executor or checks would have a forbidden user."""
        errors = (self.validate_user(user or self.own, run.owner) for user in _users_in(run))
        return next(filter(None, errors), None)

    def validate_user(self, user: str, owner: str) -> str | None:
        """Return an error if a command of this owner may not run as this Unix user."""
        reason = self._find_objection(user, owner)
        if reason is None:
            return None
        return (
            f"Tasks may not run as user '{user}' on this agent: {reason}. An administrator chooses"
            f" the Unix account of a user: trimast account {owner or 'USER'} ACCOUNT"
        )

    def _find_objection(self, user: str, owner: str) -> str | None:
        login = self.logins.get(owner)
        if not user or user == login:
            return None
        if user in self.holders:
            return f"it is the account of {self.holders[user]}"
        if user == (self._default_of(owner) or self.own):
            return None
        if login is not None:
            return f"{owner} is mapped to {login}"
        if self.allowed is not None and user not in self.allowed:
            return f"name no user, or one of {', '.join(self.allowed)}"
        # Either could be another name for somebody's account.
        if user.startswith(CLIENT) or (user.isdecimal() and self.logins and self.allowed is None):
            return "that is not the name of an account"
        return None

    def _default_of(self, owner: str) -> str:
        cannot_share = bool(role_of_team(owner)) or (self.default or self.own) in self.holders
        is_dedicated = self.per_client or (self.can_separate and cannot_share)
        if owner in self.logins or (owner and is_dedicated):
            return f"{CLIENT}{owner}"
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
            yield check.probe.command.user or info.command.user or run.user
