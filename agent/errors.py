"""Limits the damage of a bug to the task that has triggered it."""

import structlog

from trimast.model.ids import TaskKey

log = structlog.get_logger()


def report_internal_error(key: TaskKey, fence: int, error: BaseException) -> str:
    """Log an unexpected exception from handling one task, and return the reason to report."""
    log.error("task_internal_error", **key._asdict(), fence=fence, exc_info=error)
    return f"an internal error of the agent, see its log: {type(error).__name__}: {error}"
