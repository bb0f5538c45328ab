"""Decides who may use the agent's HTTP port: by certificates, or by the users of this machine."""

from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from aiohttp import web
from prometheus_client import CollectorRegistry

from agent.config import AgentConfig
from agent.edge.access.audit_page import add_audit_page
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
    """
    Args:
        folder: where rules and the access log are kept.

    Attributes:
        identity: None if clients are identified as users of this machine.

    Raises:
        TlsFilesRefused
    """

    def __init__(self, config: AgentConfig, folder: Path) -> None:
        self._allow_users = config.allow_users
        self.identity = None if config.identity is None else _own_identity(config.identity)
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
        """Add the checks, and the page of the access log, to the HTTP server."""
        app.on_startup.append(AGENT_ROUTES.check)
        self._access_log.mount(app)
        add_audit_page(app, self._access_log.file)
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
            owner_of=owners.of_request,
            is_missing=owners.is_missing,
        )
        app.middlewares.append(self._http.middleware)
        app.middlewares.append(self._client_calls.middleware)

    def keep(self, rules: AccessRules) -> None:
        """Apply the rules of the masters."""
        self._rules.keep(rules)
        if self.identity is not None and rules.authorities_pem:
            self.identity.trust(rules.authorities_pem)
        if self._http is not None:
            self._http.close_outdated_connections()

    def note_owners(self, runs: Iterable[RunTask]) -> None:
        """Called for all tasks that a master has ordered to run."""
        if self.identity is not None:
            self._ordered.note(runs)

    def owner_of_launch(self, fence: int) -> str:
        """The client that has started its framework or job; "" if that does not matter here."""
        return self._ordered.owner_of(fence)


def _own_identity(folder: Path) -> "OwnIdentity":
    from trimast.edge.tls.own_identity import OwnIdentity

    return OwnIdentity(folder)
