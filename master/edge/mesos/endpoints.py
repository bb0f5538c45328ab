"""Mounts all endpoints of a master that Mesos clients use."""

from dataclasses import dataclass

from aiohttp import web
from prometheus_client import CollectorRegistry

from master.edge.call_limits import CallLimits
from master.edge.leader_check import LeaderCheck
from master.edge.mesos.cluster_watch import ClusterWatch
from master.edge.mesos.forwarding import CallForwarder
from master.edge.mesos.framework_metrics import named_metrics
from master.edge.mesos.listings import Listings
from master.edge.mesos.maintenance_endpoints import MaintenanceEndpoints
from master.edge.mesos.master_description import MasterDescription
from master.edge.mesos.metrics_names import Samples, mesos_metrics
from master.edge.mesos.no_files import add_file_routes
from master.edge.mesos.operator_api import OperatorApi
from master.edge.mesos.operator_commands import OperatorCommands
from master.edge.mesos.operator_forms import OperatorForms
from master.edge.mesos.operator_stream import OperatorStream
from master.edge.mesos.redirecting import add_redirect
from master.edge.mesos.role_endpoints import RoleEndpoints
from master.edge.mesos.scheduler_api import SchedulerApi
from master.edge.metrics import MasterMetrics
from master.edge.operator_requests import OperatorRequests
from master.edge.scheduler_codec import StreamEffect
from master.edge.streams import Streams
from trimast.edge.clock import wall_ms
from trimast.edge.mesos.facts import MASTER
from trimast.edge.mesos.process_pages import add_process_routes
from trimast.edge.mesos.rendering import Renderer
from trimast.edge.turns import Throttle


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
