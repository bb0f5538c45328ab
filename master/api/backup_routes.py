"""The HTTP API for the recovery key and for the hold after a restore."""

import asyncio
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from trimast.auth.recovery_key import is_recipient
from trimast.master.api.router import ApiError, Body, Call, route
from trimast.master.registry.auth_state import IdentityKey
from trimast.master.registry.backups import HELD_BY_RESTORE, ReleaseHold, SetRecoveryKey
from trimast.master.views.restore_hold import HoldAction, HoldRow, hold_rows
from trimast.model.access import Verb

JOBS_PER_BATCH: Final = 200


@dataclass(frozen=True, slots=True)
class Hold:
    """The work that is held after a restore.

    Attributes:
        is_held: Whether any work is held.
        backup_at_ms: The time of the backup that was restored, or 0.
        rows: What the release would do.
    """

    is_held: bool
    backup_at_ms: int
    rows: list[HoldRow]


class RecoveryKey(Body, frozen=True):
    """The key for which backups are encrypted.

    Attributes:
        recipient: Its public half, in the format of age.
    """

    recipient: str


@dataclass(frozen=True, slots=True)
class BackupRoutes:
    """The routes for the recovery key and the hold.

    Attributes:
        unknown_identities: The identities that this master has refused because they are not in the
            registry.
    """

    unknown_identities: Collection[IdentityKey]

    @route("PUT", "/v1/backups/key", Verb.ADMIN)
    async def set_recovery_key(self, call: Call, body: RecoveryKey) -> None:
        """Encrypt all later backups for another key."""
        if not is_recipient(body.recipient):
            # The value is not repeated, since it may be the secret half.
            raise ApiError(400, "recipient is not a public age key (age1…)")
        await call.commit(SetRecoveryKey(body.recipient))

    @route("GET", "/v1/hold", Verb.VIEW)
    async def show_hold(self, call: Call) -> Hold:
        """List what the release of the hold after a restore would run again, roll back or kill."""
        restore = call.registry.restore
        rows = []
        if restore.is_held:
            for row in hold_rows(call.leader.state):
                rows.append(row)
                if len(rows) % JOBS_PER_BATCH == 0:
                    await asyncio.sleep(0)
            detail = "is refused: it joined after the backup, or was revoked"
            rows += [
                HoldRow(HoldAction.NONE, kind, name, detail)
                for kind, name in self.unknown_identities
                if (kind, name) not in call.registry.access.identities
            ]
        return Hold(restore.is_held, restore.backup_at_ms, rows)

    @route("DELETE", "/v1/hold", Verb.OPERATE)
    async def release_hold(self, call: Call) -> None:
        """Release the held jobs, and kill the tasks that the backup does not know."""
        if not call.registry.restore.is_held:
            return
        records = call.registry.jobs.records
        names = [name for name, job in records.items() if job.held == HELD_BY_RESTORE]
        for start in range(0, len(names), JOBS_PER_BATCH):
            batch = tuple(names[start : start + JOBS_PER_BATCH])
            await call.commit(ReleaseHold(batch, is_last=False))
        # The hold ends last, so that a repeated request completes an interrupted one.
        await call.commit(ReleaseHold((), is_last=True))
