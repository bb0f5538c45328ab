"""Mounts all endpoints of a master that Mesos clients use."""

from aiohttp import web
from msgspec import Struct
from prometheus_client import CollectorRegistry

from trimast.master.auth.interceptor import CallLimits
from trimast.master.mesos.forwarder import CallForwarder
from trimast.master.mesos.legacy_commands import MaintenanceEndpoints, RoleEndpoints
from trimast.master.mesos.legacy_listings import Listings
from trimast.master.mesos.master_info import MasterDescription
from trimast.master.mesos.metrics import Samples, mesos_metrics, named_metrics
from trimast.master.mesos.operator_api import OperatorApi, add_file_routes
from trimast.master.mesos.operator_commands import OperatorCommands
from trimast.master.mesos.operator_events import ClusterWatch
from trimast.master.mesos.operator_forms import OperatorForms
from trimast.master.mesos.operator_stream import OperatorStream
from trimast.master.mesos.redirects import add_redirect
from trimast.master.mesos.scheduler_api import SchedulerApi
from trimast.master.mesos.scheduler_codec import StreamEffect
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.operator_requests import OperatorRequests
from trimast.master.server.streams import Streams
from trimast.mesos.facts import MASTER
from trimast.mesos.legacy_routes import add_process_routes
from trimast.mesos.renderer import Renderer
from trimast.process.clock import wall_ms
from trimast.process.event_loop import Throttle


class MesosEndpoints(Struct, frozen=True):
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
        leader_check = self.leader_check
        description = self.description
        renderer = Renderer(self.prometheus, "master")
        commands = OperatorCommands(self.operator_requests)
        app.on_cleanup.append(self.forwarding.close)
        SchedulerApi(
            leader_check=leader_check,
            streams=self.streams,
            operator_requests=self.operator_requests,
            count=self.metrics.called,
            throttle=self.throttle,
            limits=self.limits,
            forwarding=self.forwarding,
        ).mount(app)
        OperatorApi(
            leader_check=leader_check,
            renderer=renderer,
            description=description,
            metrics=self._metrics,
            stream=OperatorStream(leader_check, renderer, self.watch, self.throttle),
            commands=commands,
            count=self.metrics.called,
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
