"""The HTTP API for backups, the recovery key, and the hold after a restore."""

import asyncio
import json
from collections.abc import Collection
from typing import Annotated, Any, Final

from aiohttp import web
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message
from msgspec import Meta, Struct

from trimast.auth.access_log import record_read
from trimast.auth.recovery_key import is_recipient
from trimast.master.api.errors import ApiError
from trimast.master.api.router import Body, Call, route
from trimast.master.recovery.online_backups import (
    AUDITED_ACTION,
    AUDITED_READ,
    UNCONFIRMED,
    BackupSender,
)
from trimast.master.registry.access.auth_state import IdentityKey
from trimast.master.registry.cluster.backups import (
    ReleaseHold,
    SetAuthenticationKey,
    SetRecoveryKey,
)
from trimast.master.registry.jobs.records import HoldCause
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.streamed_replies import ReplyAborted
from trimast.master.views.cluster.restore_hold import (
    HoldAction,
    HoldRow,
    hold_rows,
    validate_release,
)
from trimast.model.access import Verb
from trimast.model.agent_backups import AUTHENTICATION_KEY_PATH
from trimast.net.errors import ErrorCode
from trimast.net.server.http_server import JSON_LINES, abort_connection
from trimast.replication.recovery.backup_file import BackupRefused

JOBS_PER_BATCH: Final = 200
ERROR_TIMEOUT_S: Final = 1.0


class Hold(Struct, frozen=True):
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


class AuthenticationKey(Body, frozen=True):
    """The key that authenticates backups.

    Attributes:
        recipient: The public half of the recovery key from which it is derived.
        key: The key in hexadecimal.
    """

    recipient: str
    key: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]


class _JsonLines:
    """A `ReplyStream` that writes each message as one line of an HTTP response."""

    def __init__(self, request: web.Request) -> None:
        self._request = request
        self.response: Final = web.StreamResponse(headers={"Content-Type": JSON_LINES})

    def peer(self) -> str:
        return self._request.remote or ""

    async def write(self, message: Message) -> None:
        await self._write_line(MessageToDict(message, preserving_proto_field_name=True))

    async def end_with_error(self, message: str) -> None:
        """Report an error as the last line, since the status has been sent already."""
        try:
            async with asyncio.timeout(ERROR_TIMEOUT_S):
                await self._write_line({"error": message, "code": ErrorCode.INTERNAL})
                await self.response.write_eof()
        except TimeoutError, ConnectionError:
            self.disconnect()

    def disconnect(self) -> None:
        abort_connection(self._request)

    async def _write_line(self, document: dict[str, Any]) -> None:
        if not self.response.prepared:
            await self.response.prepare(self._request)
        await self.response.write(f"{json.dumps(document)}\n".encode())


class BackupRoutes(Struct, frozen=True):
    """The routes for backups, the recovery key and the hold.

    Attributes:
        unknown_identities: The identities that this master has refused because they are not in the
            registry.
    """

    unknown_identities: Collection[IdentityKey]
    leader_check: LeaderCheck
    sender: BackupSender

    @route("POST", "/v1/backups", Verb.ADMIN, is_repeatable=True, content_type=JSON_LINES)
    async def make_backup(self, call: Call) -> web.StreamResponse:
        """Stream a backup with every write that was acknowledged before this request.

        The first line has the field `head`, the next ones have `data` in base64, and the last one
        has `end`. A backup without an end is incomplete.
        """
        await call.audit(AUDITED_ACTION)
        if not await self.leader_check.is_confirmed():
            raise ApiError(503, UNCONFIRMED)
        return await self._stream(call.request, leading=True)

    @route("POST", "/v1/backups/local", Verb.ADMIN, is_local=True, content_type=JSON_LINES)
    async def make_local_backup(self, call: Call) -> web.StreamResponse:
        """Stream a backup of this master's replica, which may be stale, like `/v1/backups`."""
        record_read(AUDITED_READ)
        return await self._stream(call.request, leading=False)

    async def _stream(self, request: web.Request, *, leading: bool) -> web.StreamResponse:
        lines = _JsonLines(request)
        try:
            await self.sender.send(lines, leading=leading)
        except ReplyAborted as error:
            if not lines.response.prepared:
                raise ApiError(429, str(error)) from None
            lines.disconnect()  # This client would not read an error either.
        except BackupRefused as error:
            if not lines.response.prepared:
                raise ApiError(500, str(error)) from None
            await lines.end_with_error(str(error))
        except ConnectionError:
            lines.disconnect()
        return lines.response

    @route("PUT", "/v1/backups/key", Verb.ADMIN)
    async def set_recovery_key(self, call: Call, body: RecoveryKey) -> None:
        """Encrypt all later backups for another key."""
        _check_recipient(body.recipient)
        await call.commit(SetRecoveryKey(body.recipient))

    @route("PUT", AUTHENTICATION_KEY_PATH, Verb.ADMIN, has_secret=True)
    async def set_authentication_key(self, call: Call, body: AuthenticationKey) -> None:
        """Authenticate the backups for a recovery key. Call this before you set that key."""
        _check_recipient(body.recipient)
        await call.commit(SetAuthenticationKey(body.recipient, bytes.fromhex(body.key)))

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
    async def release_hold(self, call: Call, *, force: bool = False) -> None:
        """Release the held jobs, and kill the tasks that the backup does not know.

        Args:
            force: Release it even if agents that may have volumes of jobs have not returned.
        """
        if not call.registry.restore.is_held:
            return
        if not force and (error := validate_release(call.leader.state)):
            raise ApiError(409, f"nothing was released: {error}")
        records = call.registry.jobs.records
        names = [name for name, job in records.items() if job.hold_cause is HoldCause.RESTORE]
        for start in range(0, len(names), JOBS_PER_BATCH):
            batch = tuple(names[start : start + JOBS_PER_BATCH])
            await call.commit(ReleaseHold(batch, is_last=False), is_last=False)
        # The hold ends last, so that a repeated request completes an interrupted one.
        await call.commit(ReleaseHold((), is_last=True))


def _check_recipient(recipient: str) -> None:
    if not is_recipient(recipient):
        # The value is not repeated, since it may be the secret half.
        raise ApiError(400, "recipient is not a public age key (age1…)")
