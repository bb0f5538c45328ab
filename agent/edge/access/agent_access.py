"""Decides who may use the agent's HTTP port: by certificates, or by the users of this machine."""

from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from aiohttp import web
from prometheus_client import CollectorRegistry

from agent.config import AgentConfig
from agent.edge.access.audit_page import add_audit_routes
from agent.edge.access.owners import OrderedLaunches, RequestOwners
from agent.edge.access.routes import AGENT_ROUTES
from agent.edge.access.rules_file import RulesFile
from agent.edge.executors.executor_api import PATHS as EXECUTOR_PATHS
from trimast.edge.access.access_log import AccessLog
from trimast.edge.access.client_calls import ClientCalls
from trimast.edge.access.http_access import HttpAccess
from trimast.edge.http_users import restrict_to_local_users
from trimast.edge.local_users import LocalUsers
from trimast.model.access import AccessRules
from trimast.model.agent_link import RunTask

if TYPE_CHECKING:  # Agents without a certificate save 4 MiB if they do not import `cryptography`.
    from trimast.edge.tls.own_identity import OwnIdentity


class AgentAccess:
    """Authentication and authorization for the agent's HTTP port.

    Args:
        folder: The directory for the access rules and the access log.

    Attributes:
        identity: The agent's certificate, or None if callers are identified as local users.

    Raises:
        TlsFilesRefused: The identity cannot be loaded.
    """

    def __init__(self, config: AgentConfig, folder: Path) -> None:
        self._allow_users = config.allow_users
        self.identity = None if config.identity is None else _load_identity(config.identity)
        self._rules = RulesFile(folder)
        self._access_log = AccessLog(folder)
        self._ordered = OrderedLaunches()
        self._client_calls = ClientCalls(config.client_calls_max)
        self._http: HttpAccess | None = None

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
            # Executors run as other users, and authenticate with tokens.
            restrict_to_local_users(
                app, LocalUsers(self._allow_users, registry), open_paths=EXECUTOR_PATHS
            )
            return
        from trimast.edge.access.identifying import Identifier

        cluster = self.identity.identity.cluster
        identifier = Identifier(cluster, self._rules, now=lambda: datetime.now(UTC))
        self._http = HttpAccess(
            identifier,
            AGENT_ROUTES,
            owner_of=owners.owner_of_request,
            is_missing=owners.is_missing,
        )
        app.middlewares.append(self._http.middleware)
        app.middlewares.append(self._client_calls.middleware)

    def keep(self, rules: AccessRules) -> None:
        """Apply and store the access rules from the masters."""
        self._rules.keep(rules)
        if self.identity is not None and rules.authorities_pem:
            self.identity.trust(rules.authorities_pem)
        if self._http is not None:
            self._http.close_outdated_connections()

    def record_owners(self, runs: Iterable[RunTask]) -> None:
        """Record the owners of tasks that a master has ordered to run."""
        if self.identity is not None:
            self._ordered.note(runs)

    def owner_of_launch(self, fence: int) -> str:
        """Return the user who started a launch's framework or job; "" if owners are not tracked."""
        return self._ordered.owner_of(fence)


def _load_identity(folder: Path) -> "OwnIdentity":
    from trimast.edge.tls.own_identity import OwnIdentity

    return OwnIdentity(folder)
