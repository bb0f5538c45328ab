"""Performs the effects of the agent's core, logs and counts them."""

import logging
from collections.abc import Callable
from typing import Any, Protocol, assert_never

import structlog

from trimast.agent.auth.guard import AgentAccess
from trimast.agent.checkpoints.service import CheckpointService
from trimast.agent.core import effects as fx
from trimast.agent.core.effects import CloseExecutorStream, LinkVolumes, RunProbe, SendToExecutor
from trimast.agent.core.log_effects import (
    LogExecutorEvent,
    LogRegistered,
    LogReportsAcknowledged,
    LogTaskFinished,
    LogTaskRecovered,
    OrderRefusal,
    RefuseOrder,
)
from trimast.agent.core.state import AgentState
from trimast.agent.mesos.executor_streams import ExecutorStreams
from trimast.agent.packs.holder import Holder
from trimast.agent.ranges.settler import Settler
from trimast.agent.results.manifests import ManifestWriter
from trimast.agent.results.uploader import Uploader
from trimast.agent.runtime.containerizer import Containerizer
from trimast.agent.runtime.prober import Prober
from trimast.agent.runtime.uses.routes import ServiceRoutes
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.sandboxes import Sandboxes, write_time_limit
from trimast.agent.sandbox.volumes import Volumes
from trimast.agent.server.job_metrics import JobMetrics
from trimast.agent.server.journal import JournalWriter
from trimast.agent.server.master_link import MasterLink
from trimast.agent.server.metrics import AgentMetrics
from trimast.model import agent_link
from trimast.model.ids import ExecutorKey, LaunchId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

log = structlog.get_logger()

_EXPECTED_REFUSALS = {
    OrderRefusal.ALREADY_HELD,
    OrderRefusal.ALREADY_ENDED,
    OrderRefusal.TASK_UNKNOWN,
    OrderRefusal.STOPPING,
}
"""Orders are repeated after a failover and after an agent's restart, so these are normal."""

_ProcessEffect = (
    fx.StartProcess
    | fx.CancelStart
    | fx.FindProcess
    | fx.TerminateProcess
    | fx.KillProcess
    | fx.PauseProcess
    | fx.ResizeProcess
)
_LogEffect = LogExecutorEvent | LogTaskRecovered | LogTaskFinished | LogReportsAcknowledged


class EffectPerformer:
    """Executes the effects of the agent's core.

    Args:
        seal: Called with the task of a job that has finished.
        on_admitted: Called when a master has registered the agent.
        on_end: Called with the exit code when the agent must exit.
    """

    def __init__(
        self,
        state: AgentState,
        *,
        link: MasterLink,
        journal: JournalWriter,
        checkpoints: CheckpointService,
        containerizer: Containerizer,
        sandboxes: Sandboxes,
        metrics: AgentMetrics,
        job_metrics: JobMetrics,
        executors: ExecutorStreams,
        prober: Prober,
        uploader: Uploader,
        manifests: ManifestWriter,
        holder: Holder,
        settler: Settler,
        seal: Callable[[TaskKey], None],
        disk_limits: DiskLimits,
        volumes: Volumes,
        routes: ServiceRoutes,
        access: AgentAccess,
        on_admitted: Callable[[str], None],
        on_end: Callable[[int], None],
    ) -> None:
        self._state = state
        self._link = link
        self._journal = journal
        self._checkpoints = checkpoints
        self._containerizer = containerizer
        self._sandboxes = sandboxes
        self._metrics = metrics
        self._job_metrics = job_metrics
        self._executors = executors
        self._prober = prober
        self._uploader = uploader
        self._manifests = manifests
        self._holder = holder
        self._settler = settler
        self._seal = seal
        self._disk_limits = disk_limits
        self._volumes = volumes
        self._routes = routes
        self._access = access
        self._on_admitted = on_admitted
        self._on_end = on_end

    def perform(self, effect: fx.AgentEffect) -> None:
        match effect:
            case fx.WriteRecords():
                self._journal.append(effect.batch_id, effect.records)
            case fx.OpenLink():
                self._link.open(effect.epoch_min)
            case fx.CloseLink():
                self._link.close(effect.link_id, effect.reason)
            case agent_link.StatusReports():
                counter = self._metrics.resent if effect.again else self._metrics.sent
                counter.inc(len(effect.reports))
                self._link.send(effect)
            case agent_link.Hello():
                if effect.link_id > 1:
                    self._metrics.reconnects.inc()
                self._link.send(effect)
            case (
                agent_link.Inventory()
                | agent_link.DiskSpace()
                | agent_link.Stall()
                | agent_link.Health()
                | agent_link.BrokenGpus()
                | agent_link.Pong()
                | agent_link.Goodbye()
                | agent_link.FollowServices()
                | agent_link.StopAnnounced()
                | agent_link.ResultsVerified()
                | agent_link.ResultsCopied()
                | agent_link.ResultsDamaged()
                | agent_link.ManifestWritten()
                | agent_link.CheckpointCopied()
                | agent_link.MessageFromExecutor()
                | agent_link.ExecutorExited()
                | agent_link.VolumesDestroyed()
            ):
                self._link.send(effect)
            case agent_link.RouteService():
                self._routes.update(effect)
            case fx.SaveAccessRules():
                self._access.keep(effect.rules)
            case fx.ReconcileVolumes():
                self._volumes.reconcile(effect.volumes)
            case (
                fx.StartProcess()
                | fx.CancelStart()
                | fx.FindProcess()
                | fx.TerminateProcess()
                | fx.KillProcess()
                | fx.PauseProcess()
                | fx.ResizeProcess()
            ):
                self._control_process(effect)
            case fx.WriteTimeLimit():
                self._write_time_limit(effect)
            case fx.CutRange():
                self._cut(effect)
            case fx.AssignSandbox():
                self._assign_sandbox(effect)
            case fx.UploadResults():
                self._upload(effect)
            case fx.TakeCheckpoint():
                self._take_checkpoint(effect)
            case fx.FetchCheckpoint():
                self._checkpoints.fetch(effect)
            case fx.FetchResults():
                self._holder.copy_soon(effect.link_id, effect.order, self._link.send)
            case fx.CheckResults(link_id=link_id):
                self._holder.verify_soon(
                    effect.question,
                    lambda lost: self._link.send(agent_link.ResultsVerified(link_id, lost)),
                )
            case fx.StoreManifest():
                login = self._access.find_login(effect.order.owner_directory)
                self._manifests.start(effect, login, self._link.send)
            case fx.LimitUpload():
                self._uploader.limit(LaunchId(effect.key, effect.fence), effect.left_ms)
            case RunProbe():
                self._prober.start(effect)
            case LinkVolumes():
                sandbox_key = (effect.agent_id, effect.executor.process_key, effect.executor_fence)
                sandbox = self._sandboxes.path(*sandbox_key)
                self._volumes.link_soon(sandbox, effect, self._sandboxes.owner_at(sandbox))
            case SendToExecutor() | CloseExecutorStream():
                self._executors.perform(effect)
            case fx.ReleaseSandbox():
                assert self._state.agent_id is not None
                self._prober.cancel(LaunchId(effect.key, effect.fence))
                self._containerizer.forget(effect.key, effect.fence)
                self._sandboxes.release(
                    self._state.agent_id,
                    effect.key,
                    effect.fence,
                    is_stored=effect.is_stored,
                    has_failed=effect.has_failed,
                )
            case RefuseOrder():
                self._refuse(effect)
            case (
                LogExecutorEvent()
                | LogTaskRecovered()
                | LogTaskFinished()
                | LogReportsAcknowledged()
            ):
                self._log_and_count(effect)
            case LogRegistered():
                self._announce_registration(effect)
                self._routes.announce()
            case fx.ExitAgent():
                log.info("agent_exiting", reason=effect.reason, exit_code=effect.exit_code)
                self._on_end(effect.exit_code)
            case _:
                assert_never(effect)

    def _control_process(self, effect: _ProcessEffect) -> None:
        match effect:
            case fx.StartProcess():
                if _is_logged(effect):
                    log.info("task_launched", **_log_fields(effect), user=effect.user)
                self._metrics.launches.inc()
                self._containerizer.start(effect)
            case fx.CancelStart():
                self._containerizer.cancel_start(effect.key, effect.fence)
            case fx.FindProcess():
                self._containerizer.find(effect)
            case fx.TerminateProcess():
                log.info(
                    "task_terminating", **_log_fields(effect), reports_killed=effect.reports_killed
                )
                self._containerizer.terminate(
                    effect.key,
                    effect.fence,
                    reports_killed=effect.reports_killed,
                    number=effect.signal,
                    spares_workers=effect.spares_workers,
                )
            case fx.KillProcess():
                log.info("task_killed", **_log_fields(effect))
                self._containerizer.kill(effect.key, effect.fence)
            case fx.PauseProcess():
                log.info("task_pause_ordered", **_log_fields(effect), paused=effect.paused)
                self._containerizer.pause(effect.key, effect.fence, paused=effect.paused)
            case fx.ResizeProcess():
                self._containerizer.resize(effect)
            case _:
                assert_never(effect)

    def _log_and_count(self, effect: _LogEffect) -> None:
        match effect:
            case LogExecutorEvent():
                self._metrics.executors.labels(effect.what).inc()
                log.info(f"executor_{effect.what}", **_log_fields(effect), reason=effect.reason)
            case LogTaskRecovered():
                log.info("task_found", **_log_fields(effect), pid=effect.pid)
                self._metrics.found.inc()
            case LogTaskFinished():
                if effect.state is not TaskState.FINISHED or _is_logged(effect):
                    # The message stays out of the log, which goes into support bundles.
                    log.info(
                        "task_ended",
                        **_log_fields(effect),
                        state=effect.state,
                        reason=effect.reason,
                    )
                self._metrics.ends.labels(effect.state).inc()
                if effect.reason is StatusReason.CONTAINER_LIMITATION_MEMORY:
                    self._metrics.memory_exceeded.inc()
                self._job_metrics.on_task_finished(effect)
                if effect.key.framework_id == JOBS and effect.key in self._state.tasks:
                    self._seal(effect.key)
            case LogReportsAcknowledged():
                self._metrics.taken.inc(effect.reports)
            case _:
                assert_never(effect)

    def _announce_registration(self, effect: LogRegistered) -> None:
        log.info(
            "agent_registered",
            agent_id=effect.agent_id,
            master_id=effect.master_id,
            epoch=effect.epoch,
        )
        if effect.distrusted:
            remedy = f"an operator can allow it: trimast agent trust {effect.agent_id}"
            log.warning("claims_not_trusted", claims=effect.distrusted, remedy=remedy)
        self._on_admitted(effect.distrusted)

    def _write_time_limit(self, order: fx.WriteTimeLimit) -> None:
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)
        try:
            write_time_limit(sandbox, order.limit_ms)
        except OSError as error:
            log.warning("time_limit_not_written", **_log_fields(order), error=str(error))

    def _assign_sandbox(self, order: fx.AssignSandbox) -> None:
        try:
            self._sandboxes.assign(order.agent_id, LaunchId(order.key, order.fence), order.heir)
        except OSError as error:
            log.warning("heir_not_recorded", **_log_fields(order), error=error.strerror)

    def _cut(self, order: fx.CutRange) -> None:
        bytes_max = self._disk_limits.granted_to(self._state.tasks[order.key])
        login = self._access.find_login(order.plans[0].owner_directory) if order.plans else ""
        self._settler.cut_soon(order, account=login, bytes_max=bytes_max)

    def _upload(self, order: fx.UploadResults) -> None:
        task = self._state.tasks[order.key]
        sandbox = self._sandboxes.path(order.agent_id, *task.process)
        bytes_max = self._disk_limits.granted_to(task)
        login = self._access.find_login(order.plan.owner_directory)
        self._uploader.start(order, sandbox, account=login, bytes_max=bytes_max)

    def _take_checkpoint(self, order: fx.TakeCheckpoint) -> None:
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)
        bytes_max = self._disk_limits.granted_to(self._state.tasks[order.key])
        self._checkpoints.take(order, sandbox, self._sandboxes.owner_at(sandbox), bytes_max)

    def _refuse(self, effect: RefuseOrder) -> None:
        self._metrics.refused.labels(effect.reason).inc()
        names: dict[str, Any] = {}
        if effect.key is not None:
            names = {**effect.key._asdict(), "fence": effect.fence}
        if effect.detail:
            names["detail"] = effect.detail
        log_at_level = log.debug if effect.reason in _EXPECTED_REFUSALS else log.warning
        log_at_level("order_refused", reason=effect.reason, epoch=effect.epoch, **names)


class _TaskEffect(Protocol):
    @property
    def key(self) -> TaskKey | ExecutorKey: ...

    @property
    def fence(self) -> int: ...


def _is_logged(effect: _TaskEffect) -> bool:
    """Return whether to log a routine event. Jobs are skipped: one may have 100,000 instances."""
    return effect.key.framework_id != JOBS or logging.root.isEnabledFor(logging.DEBUG)


def _log_fields(effect: _TaskEffect) -> dict[str, Any]:
    return {**effect.key._asdict(), "fence": effect.fence}
