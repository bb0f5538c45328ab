"""Serves the reports that `trimast status` combines, and the scrape targets of Prometheus.

Every master responds from its own state, so these routes work without a leader.
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, Final

import msgspec
from aiohttp import web

from master.config import MasterConfig
from master.discovery.catalog import AddressReader, StaleRegistry
from master.registry.records import AgentRecord, AgentState
from master.server.health import MasterHealth
from master.server.leader_check import LeaderCheck
from master.views.job_health import summarize_jobs
from trimast.model.identity import IdentityKind
from trimast.model.status import (
    CLUSTER_STATUS_PATH,
    MASTER_STATUS_PATH,
    TARGETS_PATH,
    AgentSummary,
    BackupSummary,
    ClusterSummary,
    MasterStatus,
    MissingAgent,
)
from trimast.net.http_server import json_error
from trimast.process.build import build_version
from trimast.process.clock import wall_ms
from trimast.process.event_loop import Slice, rest

MISSING_AGENTS_MAX: Final = 20


class StatusRoutes:
    """The routes for the status of a master and of its cluster.

    Args:
        certificates: Returns the expiry time of each certificate, in seconds since the Unix epoch.
    """

    def __init__(
        self,
        config: MasterConfig,
        leader_check: LeaderCheck,
        health: MasterHealth,
        reader: AddressReader,
        certificates: Callable[[], Mapping[str, float]],
    ) -> None:
        self._config = config
        self._leader_check = leader_check
        self._health = health
        self._reader = reader
        self._certificates = certificates

    def mount(self, app: web.Application) -> None:
        app.router.add_get(MASTER_STATUS_PATH, self._master)
        app.router.add_get(CLUSTER_STATUS_PATH, self._summary)
        app.router.add_get(TARGETS_PATH, self._targets)

    async def _master(self, _request: web.Request) -> web.Response:
        replicated_log = self._leader_check.replicated_log
        status, membership = replicated_log.status(), replicated_log.membership()
        return _json_response(
            MasterStatus(
                id=status.replica_id,
                cluster=self._config.cluster,
                version=build_version(),
                is_leader=self._leader_check.leadership.leader is not None,
                leader=status.leader_id,
                term=status.term,
                configuration=membership.configuration.number,
                applied_index=status.applied_index,
                is_voter=membership.is_voter,
                error=self._health.validate_ready() or "",
                is_short_of_space=status.is_short_of_space,
                clock_ms=wall_ms(),
                certificates={n: round(1000 * at_s) for n, at_s in self._certificates().items()},
                members=self._health.members(),
            )
        )

    async def _summary(self, _request: web.Request) -> web.Response:
        try:
            self._reader.check_current()
        except StaleRegistry as error:
            return json_error(503, str(error))
        agents, registry = await self._summarize_agents(), self._reader.registry
        backups = BackupSummary(
            made_at_ms=registry.backups.made_at_ms or None,
            made_by=registry.backups.made_by,
            path=registry.backups.path,
            error=registry.backups.error,
            interval_ms=self._config.backup_interval_ms if self._config.backup_dir else None,
            is_restore_held=registry.restore.is_held,
        )
        return _json_response(ClusterSummary(agents, summarize_jobs(registry, wall_ms()), backups))

    async def _summarize_agents(self) -> AgentSummary:
        states, versions = Counter[str](), Counter[str]()
        missing: list[MissingAgent] = []
        async for agent in self._agents():
            state = self._state_of(agent)
            states[state] += 1
            if state in {"active", "draining"}:
                versions[agent.info.version] += 1
            elif state != "retired" and len(missing) < MISSING_AGENTS_MAX:
                missing.append(MissingAgent(agent.agent_id, agent.info.hostname, state))
        return AgentSummary(dict(states), dict(versions), missing)

    def _state_of(self, agent: AgentRecord) -> str:
        if agent.state is AgentState.UNREACHABLE:
            return "retired" if agent.is_retired else "unreachable"
        leader = self._leader_check.leadership.leader
        if agent.drain is not None:
            return "draining"
        is_disconnected = leader is not None and agent.agent_id not in leader.state.agents.link_of
        return "disconnected" if is_disconnected else "active"

    async def _targets(self, request: web.Request) -> web.Response:
        """Serve the masters or the agents for `http_sd_configs`. Source: Prometheus, "HTTP SD".

        Prometheus keeps the last response of a master that has died, and merges equal targets of
        all masters. So the labels contain nothing that can change for an address, such as an id:
        the same process would be scraped twice.
        """
        role = request.query.get("role", "")
        if role == IdentityKind.MASTER:
            targets = [each.http for each in self._leader_check.directory.masters.values()]
        elif role == IdentityKind.AGENT:
            try:
                self._reader.check_current()
            except StaleRegistry as error:
                return json_error(503, str(error))
            targets = [
                agent.info.http_address
                async for agent in self._agents()
                if agent.info.http_port and not agent.is_retired
            ]
        else:
            return json_error(400, f"role: {role!r} is not one of: master, agent")
        labels = {"cluster": self._config.cluster, "role": role}
        return _json_response([{"targets": targets, "labels": labels}])

    async def _agents(self) -> AsyncIterator[AgentRecord]:
        """Yield all agents, without blocking the event loop."""
        part = Slice()
        for agent in list(self._reader.registry.agents.values()):
            yield agent
            if part.is_over:
                await rest()
                part = Slice()


def _json_response(document: Any) -> web.Response:
    return web.Response(body=msgspec.json.encode(document), content_type="application/json")
