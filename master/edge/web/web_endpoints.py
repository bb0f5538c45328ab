"""Mounts the event stream and the web UI."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from aiohttp import web

from master.edge.jobs.requests import JobRequests
from master.edge.leader_check import LeaderCheck
from master.edge.registry_log import RegistryLog
from master.edge.web.agent_pages import AgentProxy
from master.edge.web.download_page import DownloadRoute
from master.edge.web.killing_leader import LeaderKiller
from master.edge.web.orders import Commands
from master.edge.web.page_files import StaticFiles
from master.edge.web.questions import Queries
from master.edge.web.watch_api import WatchApi
from master.edge.web.watch_hub import WatchHub

if TYPE_CHECKING:  # See `access/guarding.py`.
    from trimast.edge.tls.own_identity import OwnIdentity


@dataclass(frozen=True, slots=True)
class WebEndpoints:
    cluster: str
    leader_check: LeaderCheck
    registry_log: RegistryLog
    job_requests: JobRequests
    connected: Callable[[], Sequence[str]]
    local_dir: Path | None
    identity: "OwnIdentity | None" = None

    def mount(self, app: web.Application) -> None:
        agent_proxy = AgentProxy(self.registry_log.state, self.identity)
        app.on_cleanup.append(agent_proxy.close)
        killer = LeaderKiller(self.local_dir)
        commands = Commands(self.leader_check, self.job_requests, killer)
        queries = Queries(self.leader_check, self.registry_log, commands, agent_proxy)
        hub = WatchHub(
            self.cluster, self.leader_check, self.registry_log, self.connected, self.local_dir
        )
        WatchApi(hub, self.registry_log, queries).mount(app)
        DownloadRoute(agent_proxy).mount(app)
        StaticFiles(self.leader_check.directory).mount(app)
