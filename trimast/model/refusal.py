"""Reasons for refused requests. A refusal is a return value, not an exception."""

from enum import StrEnum

from trimast.model.value import Value


class RefusalReason(StrEnum):
    AGENT_GONE = "agent_gone"
    AGENT_UNKNOWN = "agent_unknown"
    EXECUTOR_GONE = "executor_gone"
    FRAMEWORK_REMOVED = "framework_removed"
    FRAMEWORK_UNKNOWN = "framework_unknown"
    INTERNAL_ERROR = "internal_error"
    """A bug in Trimast. The request must not be retried."""
    INVALID = "invalid"
    JOB_EXISTS = "job_exists"
    JOB_UNKNOWN = "job_unknown"
    MASTER_OUTDATED = "master_outdated"
    NOT_ALLOWED = "not_allowed"
    NOT_ENOUGH_RESOURCES = "not_enough_resources"
    NOTHING_TO_DO = "nothing_to_do"
    OUT_OF_ORDER = "out_of_order"
    OVERLOADED = "overloaded"
    PRECONDITION_FAILED = "precondition_failed"
    REQUEST_EXPIRED = "request_expired"
    REQUEST_WITHDRAWN = "request_withdrawn"
    STALE_EPOCH = "stale_epoch"
    TASK_EXISTS = "task_exists"
    TASK_UNKNOWN = "task_unknown"
    UNREADABLE = "unreadable"


class Refused(Value):
    reason: RefusalReason
    detail: str
