"""The SDK: write a framework as a class with typed callbacks.

For example::

    class Mine(Scheduler):
        def offers(self, driver, offers): ...

    async with SchedulerDriver(Mine(), "mine", "127.0.0.1:5052") as driver:
        ...

`trimast/examples/` has examples to start from.
"""

from trimast.framework.builders import command_task, executor, executor_task
from trimast.framework.driver import SchedulerDriver
from trimast.framework.errors import FrameworkRefused
from trimast.framework.executor_driver import Executor, ExecutorDriver, NoAgent
from trimast.framework.operations import (
    create_volume,
    destroy_volumes,
    reserve,
    reserved_in,
    tracked,
    unreserve,
    volume_ids,
    volumes_in,
)
from trimast.framework.scheduler import NEVER_RAN, Scheduler
from trimast.framework.settings import DriverSettings
from trimast.model.checks import Check, CheckResult, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo, Uri
from trimast.model.container import ContainerInfo, ImageInfo, Network, PortMapping, Volume
from trimast.model.framework import FrameworkInfo, Offer
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OfferId, OperationId, TaskId
from trimast.model.operation import Operation, OperationState, OperationUpdate
from trimast.model.ports import ports_in
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task import DiscoveryInfo, ExecutorInfo, NamedPort, TaskInfo, Visibility
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.leader_finder import NoLeader

__all__ = [
    "NEVER_RAN",
    "AgentId",
    "Check",
    "CheckResult",
    "CommandInfo",
    "ContainerInfo",
    "DiscoveryInfo",
    "DriverSettings",
    "Executor",
    "ExecutorDriver",
    "ExecutorId",
    "ExecutorInfo",
    "FrameworkId",
    "FrameworkInfo",
    "FrameworkRefused",
    "HealthCheck",
    "ImageInfo",
    "NamedPort",
    "Network",
    "NoAgent",
    "NoLeader",
    "Offer",
    "OfferId",
    "Operation",
    "OperationId",
    "OperationState",
    "OperationUpdate",
    "PortMapping",
    "Probe",
    "ProbeKind",
    "Resources",
    "Scheduler",
    "SchedulerDriver",
    "StatusReason",
    "StatusSource",
    "StatusUpdate",
    "TaskId",
    "TaskInfo",
    "TaskState",
    "Uri",
    "Visibility",
    "Volume",
    "command_task",
    "create_volume",
    "destroy_volumes",
    "executor",
    "executor_task",
    "ports_in",
    "reserve",
    "reserved_in",
    "tracked",
    "unreserve",
    "volume_ids",
    "volumes_in",
]
