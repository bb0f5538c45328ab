"""The components that all parts of an agent share."""

from collections.abc import Callable

from msgspec import Struct
from prometheus_client import CollectorRegistry

from trimast.agent.auth.guard import AgentAccess
from trimast.agent.config import AgentConfig
from trimast.agent.core import events as ev
from trimast.agent.core.state import AgentState
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.server.master_link import MasterLink
from trimast.agent.server.metrics import AgentMetrics
from trimast.agent.server.work_dir import WorkDir
from trimast.net.grpc.leader_finder import LeaderFinder


class Context(Struct, frozen=True, kw_only=True):
    """The shared components from which the other parts are assembled.

    Attributes:
        submit: Passes an event to the core.
    """

    config: AgentConfig
    work_dir: WorkDir
    state: AgentState
    access: AgentAccess
    finder: LeaderFinder
    link: MasterLink
    registry: CollectorRegistry
    metrics: AgentMetrics
    disk_limits: DiskLimits
    submit: Callable[[ev.AgentEvent], None]
