"""Finishes the tasks of a job with given durations and usage."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import WALL_OFFSET_MS
from trimast.model.ids import TaskId
from trimast.model.status_update import RunSummary, StatusReason
from trimast.model.task_lifecycle import TaskState


def now(cluster: JobCluster) -> int:
    return cluster.now_ms + WALL_OFFSET_MS


def end(
    cluster: JobCluster,
    task_id: str,
    run_ms: int = 2_000,
    error: str = "",
    exit_code: int = 1,
    reason: StatusReason | None = None,
    **measured: int,
) -> None:
    agent_id = next(each for each, tasks in cluster.running.items() if task_id in tasks)
    state = TaskState.FAILED if error else TaskState.FINISHED
    peak, cpu_ms = measured.get("peak_mib", 0) << 20, measured.get("cpu_ms", 0)
    update = replace(
        cluster.ended(TaskId(task_id), state, agent_id),
        summary=RunSummary(run_ms, peak, cpu_ms, error),
        exit_code=exit_code if error else 0,
        reason=reason,
        timestamp_ms=now(cluster),
    )
    cluster.report_from(agent_id, update)
