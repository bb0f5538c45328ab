"""The periodic tasks of a leader."""

from enum import IntEnum, auto
from typing import Final


class PeriodicTask(IntEnum):
    """A periodic task of the leader.

    Each runs in its own event loop iteration and does a bounded amount of work. Remaining work is
    rescheduled shortly afterwards.
    """

    MAKE_OFFERS = auto()
    EXPIRE_FILTERS = auto()
    RESCIND_EXPIRED_OFFERS = auto()
    DROP_UNRESPONSIVE_AGENTS = auto()
    MARK_LOST_AGENTS = auto()
    PING_AGENTS = auto()
    REMOVE_ABSENT_FRAMEWORKS = auto()
    SEND_HEARTBEATS = auto()
    REPEAT_REPORTS = auto()
    REPEAT_OPERATION_UPDATES = auto()
    PROPOSE_POSTPONED = auto()
    RETIRE_TASKS = auto()
    RETRY_INSTANCES = auto()
    REQUEUE_JOBS = auto()
    RECLAIM_OFFERS = auto()
    ADVANCE_ROLLING_UPDATES = auto()
    RUN_CRON_JOBS = auto()
    MAINTAIN_RESERVATIONS = auto()
    PREEMPT_INSTANCES = auto()
    STOP_INSTANCES = auto()
    REPLACE_LOST_INSTANCES = auto()
    DRAIN_AGENTS = auto()
    ADOPT_RULES = auto()
    REMOVE_AGENTS = auto()
    COUNT_PAST_USAGE = auto()
    RESUME_ACCEPTS = auto()
    RESOLVE_DIFFERENCES = auto()
    ADVANCE_SURGES = auto()
    SCALE_SERVICES = auto()
    SCALE_POOLS = auto()
    RECORD_ABSENCES = auto()
    DECIDE_CHALLENGES = auto()
    AUDIT_RESULTS = auto()
    INVITE_AGENTS = auto()
    SHARE_ACCESS_RULES = auto()
    EVICT_JOBS = auto()
    WRITE_MANIFESTS = auto()
    FORGET_DEAD_AGENTS = auto()
    RESUME_JOBS = auto()
    MAKE_COPIES = auto()
    SPREAD_SERVICES = auto()
    COVER_AGENTS = auto()
    ROUTE_SERVICES = auto()


ON_DEMAND: Final = {
    PeriodicTask.RECORD_ABSENCES,
    PeriodicTask.DECIDE_CHALLENGES,
    PeriodicTask.AUDIT_RESULTS,
    PeriodicTask.INVITE_AGENTS,
    PeriodicTask.SHARE_ACCESS_RULES,
    PeriodicTask.EVICT_JOBS,
    PeriodicTask.RESUME_JOBS,
    PeriodicTask.WRITE_MANIFESTS,
    PeriodicTask.FORGET_DEAD_AGENTS,
    PeriodicTask.MAKE_COPIES,
    PeriodicTask.SPREAD_SERVICES,
    PeriodicTask.COVER_AGENTS,
    PeriodicTask.ROUTE_SERVICES,
}
"""The tasks that are scheduled only by the event that gives them work."""
