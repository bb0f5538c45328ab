"""Periodic work of a leader."""

from enum import IntEnum, auto


class Chore(IntEnum):
    """Each runs in an event loop turn of its own, and does a limited amount of work. The rest
    follows a moment later."""

    MAKE_OFFERS = auto()
    END_FILTERS = auto()
    RESCIND_EXPIRED_OFFERS = auto()
    DROP_SILENT_AGENTS = auto()
    MARK_LOST_AGENTS = auto()
    PING_AGENTS = auto()
    REMOVE_ABSENT_FRAMEWORKS = auto()
    SEND_HEARTBEATS = auto()
    REPEAT_REPORTS = auto()
    REPEAT_OPERATION_UPDATES = auto()
    PROPOSE_POSTPONED = auto()
    RETIRE_TASKS = auto()
    RETRY_INSTANCES = auto()
    START_GANGS = auto()
    TAKE_OFFERS = auto()
    REPLACE_OLD_VERSIONS = auto()
    RUN_SCHEDULES = auto()
    HELP_WAITING_JOBS = auto()
    STOP_INSTANCES = auto()
    REPLACE_LOST_INSTANCES = auto()
    DRAIN_AGENTS = auto()
    ADOPT_RULES = auto()
    REMOVE_AGENTS = auto()
    COUNT_PAST_USE = auto()
    CALL_BACK_INSTANCES = auto()
