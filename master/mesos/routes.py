"""Mounts all endpoints of a master that Mesos clients use."""

from dataclasses import dataclass

from aiohttp import web
from prometheus_client import CollectorRegistry

from master.auth.interceptor import CallLimits
from master.mesos.forwarder import CallForwarder
from master.mesos.legacy_commands import MaintenanceEndpoints, RoleEndpoints
from master.mesos.legacy_listings import Listings
from master.mesos.master_info import MasterDescription
from master.mesos.metrics import Samples, mesos_metrics, named_metrics
from master.mesos.operator_api import OperatorApi, add_file_routes
from master.mesos.operator_commands import OperatorCommands
from master.mesos.operator_events import ClusterWatch
from master.mesos.operator_forms import OperatorForms
from master.mesos.operator_stream import OperatorStream
from master.mesos.redirects import add_redirect
from master.mesos.scheduler_api import SchedulerApi
from master.mesos.scheduler_codec import StreamEffect
from master.metrics.counters import MasterMetrics
from master.server.leader_check import LeaderCheck
from master.server.operator_requests import OperatorRequests
from master.server.streams import Streams
from trimast.mesos.facts import MASTER
from trimast.mesos.legacy_routes import add_process_routes
from trimast.mesos.renderer import Renderer
from trimast.process.clock import wall_ms
from trimast.process.event_loop import Throttle


@dataclass(frozen=True, slots=True)
class MesosEndpoints:
    leader_check: LeaderCheck
    description: MasterDescription
    streams: Streams[StreamEffect]
    operator_requests: OperatorRequests
    watch: ClusterWatch
    metrics: MasterMetrics
    prometheus: CollectorRegistry
    limits: CallLimits
    throttle: Throttle
    forwarding: CallForwarder

    def mount(self, app: web.Application) -> None:
        leader_check, description = self.leader_check, self.description
        renderer = Renderer(self.prometheus, "master")
        commands = OperatorCommands(self.operator_requests)
        app.on_cleanup.append(self.forwarding.close)
        SchedulerApi(
            leader_check,
            self.streams,
            self.operator_requests,
            self.metrics.called,
            self.throttle,
            self.limits,
            self.forwarding,
        ).mount(app)
        OperatorApi(
            leader_check,
            renderer,
            description,
            self._metrics,
            OperatorStream(leader_check, renderer, self.watch, self.throttle),
            commands,
            self.metrics.called,
        ).mount(app)
        Listings(leader_check, description, renderer).mount(app)
        add_redirect(app, leader_check)
        OperatorForms(leader_check, commands).mount(app)
        RoleEndpoints(leader_check, commands).mount(app)
        MaintenanceEndpoints(leader_check, commands).mount(app)
        add_process_routes(app, MASTER, flags=description.flags, metrics=self._metrics)
        add_file_routes(app)

    def _metrics(self) -> dict[str, float]:
        uptime_s = wall_ms() / 1000 - self.description.started_s
        metrics = mesos_metrics(Samples(self.prometheus.collect()), uptime_s=uptime_s)
        leader = self.leader_check.leadership.leader
        if leader is not None:
            metrics.update(named_metrics(leader.state, self.metrics.frameworks))
        return metrics
