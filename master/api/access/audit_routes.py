"""The routes for reading, copying and verifying the audit logs."""

from collections.abc import Callable, Iterable

from aiohttp import web
from msgspec import Struct

from trimast.master.api.errors import ApiError
from trimast.master.api.router import Call, Count, route
from trimast.master.auth.audit_copier import COPY_PATH
from trimast.master.auth.guard import MasterAccess
from trimast.master.server.leader_check import LeaderCheck
from trimast.model.access import Verb
from trimast.net.server.http_server import JSON_LINES


class AuditCheck(Struct, frozen=True):
    """The result of verifying the audit logs of one master.

    Attributes:
        errors: The evidence of tampering; empty if the files are intact.
        lines: The number of entries in the range, excluding those before a gap.
        first_index, last_index: The log index of that entry in the range.
        digest: The digest of those entries, which is equal on all masters.
        is_partial: Whether entries may be missing, as after a rotation of the file or a restore.
        copy_error: Why the master lacks entries that others may have, or "".
    """

    errors: list[str]
    lines: int
    first_index: int
    last_index: int
    digest: str
    is_partial: bool
    copy_error: str


class AuditRoutes(Struct, frozen=True):
    """The routes of the audit logs.

    Attributes:
        validate_copied: Returns an error while this master copies entries from the others.
    """

    access: MasterAccess
    leader_check: LeaderCheck
    validate_copied: Callable[[], str | None]

    @route("GET", "/v1/audit", Verb.OPERATE, content_type=JSON_LINES)
    async def read_audit_log(
        self, _call: Call, *, by: str = "", last: Count = 0, launches: bool = False
    ) -> web.Response:
        """Read the audit log, with one JSON object per line and the newest entry last.

        Args:
            by: Only the entries of this user.
            last: The maximum number of newest entries; 0 for all.
            launches: Read the launches and reservations of frameworks instead.
        """
        log = self.access.launch_log if launches else self.access.audit_log
        return await self._read_lines(lambda: log.lines(by, last))

    @route("GET", COPY_PATH, Verb.OPERATE, is_local=True, content_type=JSON_LINES)
    async def copy_audit_log(
        self, _call: Call, *, last_index: Count, launches: bool = False
    ) -> web.Response:
        """Read the beginning of this master's audit log, as a master that lacks entries does.

        Args:
            last_index: The log index up to which entries are wanted. One more line follows.
            launches: Read the launches and reservations of frameworks instead.
        """
        if self.leader_check.replicated_log.applied_index < last_index:
            raise ApiError(503, f"this master has not reached the log index {last_index} yet")
        log = self.access.launch_log if launches else self.access.audit_log
        return await self._read_lines(lambda: log.lines_until(last_index))

    @route("GET", "/v1/audit/attempts", Verb.OPERATE, is_local=True, content_type=JSON_LINES)
    async def read_access_log(self, _call: Call, *, by: str = "", last: Count = 0) -> web.Response:
        """Read the requests that this master has denied, and the reads that it has served.

        Args:
            by: Only the entries of this user.
            last: The maximum number of newest entries; 0 for all.
        """
        return await self._read_lines(lambda: self.access.access_log.file.lines(by, last))

    @route("GET", "/v1/audit/check", Verb.OPERATE, is_local=True)
    async def check_audit_log(
        self, call: Call, *, first_index: Count = 0, last_index: Count = 0
    ) -> AuditCheck:
        """Verify that no entry in the audit logs of this master was changed or removed.

        Args:
            first_index, last_index: That end of the range to compare between masters; 0 for none.
        """
        access = self.access
        copy_error = self.validate_copied()
        try:
            found = await access.log_readers.run(access.audit_log.check, first_index, last_index)
            attempts = await access.log_readers.run(access.access_log.file.check)
            launches = await access.log_readers.run(access.launch_log.check)
        except OSError as error:
            raise _unreadable(error) from None
        return AuditCheck(
            errors=[*found.errors, *attempts.errors, *launches.errors],
            lines=found.lines,
            first_index=found.first_index,
            last_index=found.last_index,
            digest=found.digest.hex(),
            # A backup has no audit log, and a survivor may lack the last entries.
            is_partial=found.is_partial or call.registry.restore.has_happened,
            copy_error=copy_error or "",
        )

    async def _read_lines(self, lines: Callable[[], Iterable[bytes]]) -> web.Response:
        try:
            body = await self.access.log_readers.run(lambda: b"".join(lines()))
        except OSError as error:
            raise _unreadable(error) from None
        return web.Response(body=body, content_type=JSON_LINES)


def _unreadable(error: OSError) -> ApiError:
    status = 503 if isinstance(error, TimeoutError) else 500
    return ApiError(status, f"the audit log is unreadable: {error}")
