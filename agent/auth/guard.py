"""Controls access to the agent's HTTP port, even without a leader, and serves its access log."""

import asyncio
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog
from aiohttp import web
from prometheus_client import CollectorRegistry

from trimast.agent.auth.backups import KeptBackups
from trimast.agent.auth.owners import OrderedLaunches, RequestOwners
from trimast.agent.config import AgentConfig
from trimast.agent.launcher.json_codec import DecodeError, Decoder, encode
from trimast.auth.access_log import AccessLog
from trimast.auth.hash_chain import ChainedFile
from trimast.auth.identity_directory import save_cluster_names, write_private
from trimast.auth.local_users import LocalUsers
from trimast.model.access import NO_RULES, AccessRules, Grant, Handover, Verb
from trimast.model.accounts import UnixAccount
from trimast.model.agent_backups import AGENT_BACKUP_PATH, BACKUPS_DIRECTORY
from trimast.model.agent_link import RunTask
from trimast.model.identity import IdentityKind
from trimast.model.ids import TaskKey
from trimast.model.jobs.results import owner_directory
from trimast.model.status import RECENT_LOG_PATH
from trimast.net.server.call_limits import ClientCalls
from trimast.net.server.http_guard import HttpAccess, Routes, restrict_to_local_users
from trimast.net.server.http_server import JSON_LINES, json_error
from trimast.output.protocol import PEER_PREFIX

EXECUTOR_PATHS: Final = ("/api/v1/executor", "/slave(1)/api/v1/executor")
NODE_CALL_PATH: Final = "/nodes/call"
NODE_RUN_PATH: Final = "/nodes/run"
NODE_FILES_PATH: Final = "/nodes/files"
NODE_SYNC_PATH: Final = "/nodes/sync"
if TYPE_CHECKING:  # Agents without a certificate save 4 MiB if they do not import `cryptography`.
    from trimast.auth.identification import Identifier
    from trimast.auth.own_identity import OwnIdentity


class AgentAccess:
    """Authentication and authorization for the agent's HTTP port.

    Args:
        directory: The directory for the access rules and the access log.

    Attributes:
        identity: The agent's certificate, or None if callers are identified as local users.
        identifier: Authenticates certificates, once `guard` was called with an identity.

    Raises:
        TlsFilesRefused: The identity cannot be loaded.
    """

    def __init__(self, config: AgentConfig, directory: Path) -> None:
        self._allow_users = config.allow_users
        self.identity = None if config.identity is None else _load_identity(config.identity)
        self.identifier: Identifier | None = None
        self._rules = RulesFile(directory)
        self._access_log = AccessLog(directory)
        self._ordered = OrderedLaunches()
        self._client_calls = ClientCalls(config.user_calls_max)
        self._http: HttpAccess | None = None
        self._backups = KeptBackups(config.work_dir / BACKUPS_DIRECTORY, config.disk_reserve_bytes)

    def guard(
        self,
        app: web.Application,
        registry: CollectorRegistry,
        owners: RequestOwners,
    ) -> None:
        """Add the access checks and the audit endpoints to the HTTP server."""
        app.on_startup.append(AGENT_ROUTES.check)
        self._access_log.mount(app)
        add_audit_routes(app, self._access_log.file)
        if self.identity is None:
            # Executors and the nodes of a job run as other users, and authenticate with tokens.
            restrict_to_local_users(
                app,
                LocalUsers(self._allow_users, registry),
                open_paths=(*EXECUTOR_PATHS, NODE_CALL_PATH, NODE_FILES_PATH),
            )
            return
        from trimast.auth.identification import Identifier

        cluster = self.identity.identity.cluster
        self.identifier = Identifier(cluster, self._rules, now=lambda: datetime.now(UTC))
        self._http = HttpAccess(self.identifier, AGENT_ROUTES, owner_of=owners.owner_of_request)
        app.middlewares.append(self._http.middleware)
        app.middlewares.append(owners.protect_former_owner)
        app.middlewares.append(self._client_calls.middleware)
        self._backups.mount(app)

    def keep(self, rules: AccessRules) -> None:
        """Apply and store the access rules from the masters."""
        self._rules.keep(rules)
        if self.identity is not None and rules.authorities_pem:
            self.identity.trust(rules.authorities_pem)
            save_cluster_names(self.identity.directory, rules.cluster_names)
        self._backups.follow(rules.backup_holders)
        if self._http is not None:
            self._http.close_outdated_connections()

    def is_revoked_master(self, key: bytes) -> bool:
        """Return whether the last leader has listed the master with this key as revoked."""
        return key in self._rules.rules.revoked_masters

    def accounts(self) -> dict[str, UnixAccount]:
        """Return the Unix accounts by user. Any thread may read the result, which never changes."""
        return self._rules.accounts

    def find_login(self, directory: str) -> str:
        """Return the mapped account of the user who has this directory in stores, or ""."""
        return self._rules.logins_by_directory.get(directory, "")

    def find_handover(self, job: str) -> Handover | None:
        return self._rules.handovers.get(job)

    def record_owners(self, runs: Iterable[RunTask]) -> None:
        """Record the owners of tasks that a master has ordered to run."""
        if self.identity is not None:
            self._ordered.record(runs)

    def owner_of_launch(self, key: TaskKey, fence: int) -> str:
        """Return the user who started a launch's framework or job; "" if owners are not tracked."""
        return self._ordered.owner_of(key, fence)


def _load_identity(directory: Path) -> OwnIdentity:
    from trimast.auth.own_identity import OwnIdentity

    return OwnIdentity(directory)


AGENT_ROUTES: Final = Routes(
    [
        ("/(health|ready|version)(/.*)?", "", None),
        # `PeerRoute` checks the caller.
        (f"{PEER_PREFIX}/jobs/[^/]+/(files|records|checkpoint)", "GET HEAD", None),
        (
            f"{NODE_CALL_PATH}|{NODE_RUN_PATH}|{NODE_FILES_PATH}|{NODE_SYNC_PATH}/[a-z]+",
            "POST",
            None,
        ),  # `NodeRoutes` checks the key of the attempt.
        (f"{AGENT_BACKUP_PATH}/[^/]+", "PUT", Verb.ADMIN),  # Its handler admits only masters.
        ("/files/debug(/.*)?", "", Verb.VIEW),  # Lists only what the user may read.
        ("/(sandbox|jobs|files|volumes)/.*", "", Verb.LOGS),
        ("/(exec|attach|stdin|forward)/.*", "", Verb.EXEC),
        # Calls that read files or run commands are checked by their handlers.
        ("/api/v1(/.*)?", "", Verb.VIEW),
        ("/(state|flags|help|metrics|containers|monitor|system|logging)(/.*)?", "", Verb.VIEW),
        ("/usage/.*|/isolation", "GET HEAD", Verb.VIEW),
        (f"/audit(/check)?|{RECENT_LOG_PATH}", "GET HEAD", Verb.OPERATE),
    ]
)


LINES_PER_CHUNK: Final = 1_000


def add_audit_routes(app: web.Application, file: ChainedFile) -> None:
    """Serve the access log at `GET /audit`, and verify it at `GET /audit/check`.

    The parameter `by` selects the entries of one user, and `last` the newest ones. The response has
    one JSON object per line.
    """

    async def entries(request: web.Request) -> web.StreamResponse:
        by = request.query.get("by", "")
        last = request.query.get("last", "0")
        if not last.isdecimal() or len(last) > 9:
            return json_error(400, "last must be a number")
        try:
            found = await asyncio.to_thread(lambda: list(file.lines(by, int(last))))
        except OSError as error:
            return json_error(500, f"the access log is unreadable: {error}")
        response = web.StreamResponse(headers={"Content-Type": JSON_LINES})
        await response.prepare(request)
        for start in range(0, len(found), LINES_PER_CHUNK):
            await response.write(b"".join(found[start : start + LINES_PER_CHUNK]))
        await response.write_eof()
        return response

    async def check(_request: web.Request) -> web.Response:
        try:
            checked = await asyncio.to_thread(file.check)
        except OSError as error:
            return json_error(500, f"the access log is unreadable: {error}")
        return web.json_response({"entries": checked.lines, "errors": checked.errors})

    app.router.add_get("/audit", entries)
    app.router.add_get("/audit/check", check)


log = structlog.get_logger()

RULES_FILE_NAME: Final = "access"
_RULES_DECODER: Final = Decoder[AccessRules](AccessRules)


class RulesFile:
    """The stored access rules.

    Args:
        directory: An existing directory for the file.
    """

    def __init__(self, directory: Path) -> None:
        self._path = directory / RULES_FILE_NAME
        self._disk = ThreadPoolExecutor(1, "rules")
        self._apply(self._read())

    @property
    def rules(self) -> AccessRules:
        return self._rules

    @property
    def has_rules(self) -> bool:
        return self._rules.version > 0

    @property
    def authorities_pem(self) -> bytes:
        return self._rules.authorities_pem

    def keep(self, rules: AccessRules) -> Future[None]:
        """Apply the rules, and return their write. A hung disk must not silence the agent."""
        if rules == self._rules:
            return self._disk.submit(lambda: None)  # Every leader sends them.
        self._apply(rules)
        return self._disk.submit(self._write, rules)

    def _write(self, rules: AccessRules) -> None:
        try:
            write_private(self._path, encode(rules))
        except OSError as error:
            log.error("access_rules_not_written", path=str(self._path), error=str(error))
            # After a restart, the previous rules would accept the logins that have ended since.
            with suppress(OSError):
                self._path.unlink()

    def knows(self, kind: IdentityKind, name: str, key: bytes) -> bool:
        """Return whether a certificate for this name and key is accepted.

        The rules do not list agents, which have no permissions here.
        """
        is_listed = self._names_of_keys.get(key) == (kind, name)
        return is_listed or kind is IdentityKind.AGENT

    def grant_of(self, client: str) -> Grant | None:
        return self._grants.get(client)

    def _apply(self, rules: AccessRules) -> None:
        self._rules = rules
        self._names_of_keys = {
            key: (identity.kind, identity.name)
            for identity in rules.identities
            for key in identity.keys
        }
        self._grants = dict(rules.grants)
        self.accounts = {account.user: account for account in rules.accounts}
        self.logins_by_directory = {
            owner_directory(account.user): account.login for account in rules.accounts
        }
        self.handovers = {str(handover.job): handover for handover in rules.handovers}

    def _read(self) -> AccessRules:
        try:
            return _RULES_DECODER.decode(self._path.read_bytes())
        except FileNotFoundError:
            return NO_RULES
        except (OSError, DecodeError) as error:
            log.error("access_rules_unreadable", path=str(self._path), error=str(error))
            return NO_RULES
