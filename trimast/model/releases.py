"""The one table of what each release has added: rules of the registry, and capabilities of agents.

Other code asks for an entry by its name. Only `master/migrations/` and `agent/migrations.py` know
more about earlier releases; `tests/test_present_tense.py` checks that.
"""

from typing import Final, NewType

RulesVersion = NewType("RulesVersion", int)

_RELEASE_1_1: Final = RulesVersion(2)
_RELEASE_1_2: Final = RulesVersion(3)
_RELEASE_2_0: Final = RulesVersion(4)
_RELEASE_2_1: Final = RulesVersion(5)
_RELEASE_3_0: Final = RulesVersion(6)

COMMAND_VERSION: Final = _RELEASE_3_0
"""The version of this release. A release needs a new one if it adds any entry to `FeatureGate`."""
OLDEST_DATA_VERSION: Final = _RELEASE_1_2
"""The oldest rules by which this release can replay a log."""
OLDEST_PEER_VERSION: Final = _RELEASE_2_1
"""The oldest masters and agents that can work together with this release."""
_OLDEST_PEER_RELEASE: Final = (2, 1)
PEER_TOO_OLD: Final = "is older than release 2.1; upgrade the whole cluster to 2.1 first"
"""The refusal of an older master or agent, after its name."""


def is_too_old(version: str) -> bool:
    """Return whether a process that reports this version cannot work with this release."""
    major, _, rest = version.partition(".")
    minor = rest.partition(".")[0]
    if not (major.isdecimal() and minor.isdecimal()):
        return False
    return (int(major), int(minor)) < _OLDEST_PEER_RELEASE


class FeatureGate:
    """The first version with each command, stored field, setting or behavior of the registry.

    A command names its entry in `Command.since`, a field or a setting in `Since`, and a behavior
    asks `RegistryState.follows`. See `master/registry/versions.py`.
    """

    JOB_ENVIRONMENTS: Final = _RELEASE_1_1
    NAMED_VOLUMES: Final = _RELEASE_1_1
    PACE_UPDATES: Final = _RELEASE_1_1

    CHECKPOINTS: Final = _RELEASE_1_2
    PARAMETERS: Final = _RELEASE_1_2
    PROVENANCE: Final = _RELEASE_1_2

    AGENT_RULES: Final = _RELEASE_2_0
    ARCHIVE_USAGE_BY_MONTH: Final = _RELEASE_2_0
    AVOID_MAINTENANCE_WINDOWS: Final = _RELEASE_2_0
    CHANGE_ROLES_OF_JOBS: Final = _RELEASE_2_0
    CHANGE_TIME_LIMITS: Final = _RELEASE_2_0
    CLUSTER_POLICY: Final = _RELEASE_2_0
    CONSTRAINT_ALTERNATIVES: Final = _RELEASE_2_0
    COUNT_SKIPPED_RUNS: Final = _RELEASE_2_0
    DEPEND_ON_INSTANCES: Final = _RELEASE_2_0
    FORGET_MASTERS: Final = _RELEASE_2_0
    GPU_SHARES: Final = _RELEASE_2_0
    HOLD_JOBS_OF_LEAVERS: Final = _RELEASE_2_0
    JOB_RULES_OF_ROLES: Final = _RELEASE_2_0
    KEEP_ATTEMPTS_UNTIL_SUCCESSOR: Final = _RELEASE_2_0
    KEEP_EARLIER_CHECKPOINTS: Final = _RELEASE_2_0
    MERGE_CHECKPOINTS: Final = _RELEASE_2_0
    NAMES_PER_USER: Final = _RELEASE_2_0
    ONE_ROOT_FOR_MASTERS: Final = _RELEASE_2_0
    RECORD_MACHINES: Final = _RELEASE_2_0
    SHARED_JOBS: Final = _RELEASE_2_0
    SIGN_ON: Final = _RELEASE_2_0
    SPREAD_SERVICES: Final = _RELEASE_2_0
    USE_HOME_OF_ACCOUNTS: Final = _RELEASE_2_0

    AWAIT_HEALTH: Final = _RELEASE_2_1
    BACKUPS_ON_AGENTS: Final = _RELEASE_2_1
    BEGIN_TIMES: Final = _RELEASE_2_1
    COPY_RUNNING_CHECKPOINTS: Final = _RELEASE_2_1
    DRILLS: Final = _RELEASE_2_1
    DROP_OUTDATED_HOLDS: Final = _RELEASE_2_1
    END_TASKS_BY_DEADLINE: Final = _RELEASE_2_1
    GANGS_START_TOGETHER: Final = _RELEASE_2_1
    EVERY_AGENT: Final = _RELEASE_2_1
    KEEP_RESULTS: Final = _RELEASE_2_1
    LARGE_JOBS: Final = _RELEASE_2_1
    LEASES: Final = _RELEASE_2_1
    LIMIT_GRACE_PERIODS: Final = _RELEASE_2_1
    MEASURE_RUNS: Final = _RELEASE_2_1
    NODES: Final = _RELEASE_2_1
    NOTIFICATIONS: Final = _RELEASE_2_1
    PROVIDER_OPTIONS: Final = _RELEASE_2_1
    REPLACE_JOBS: Final = _RELEASE_2_1
    REQUEUE_SCRIPTS: Final = _RELEASE_2_1
    SHARED_SETTINGS: Final = _RELEASE_2_1
    TRIGGER_CRON_JOBS: Final = _RELEASE_2_1

    ADOPT_RETURNING_ATTEMPTS: Final = _RELEASE_3_0
    COPIES_YIELD: Final = _RELEASE_3_0
    COPY_LAST_ATTEMPTS: Final = _RELEASE_3_0
    FAIL_MIXED_INPUTS: Final = _RELEASE_3_0
    REPEAT_STARTING: Final = _RELEASE_3_0
    USED_SERVICES: Final = _RELEASE_3_0
    EXCLUSIVE_AGENTS: Final = _RELEASE_3_0
    KEEP_GIVEN_UP_VOLUMES: Final = _RELEASE_3_0
    VOLUMES_OF_OTHER_INSTANCES: Final = _RELEASE_3_0
    VOLUME_CREATORS: Final = _RELEASE_3_0
    RECORD_DROPPED_NOTIFICATIONS: Final = _RELEASE_3_0
    LEASES_FOLLOW_MOUNTS: Final = _RELEASE_3_0
    INHERITED_VARIABLES: Final = _RELEASE_3_0
    PLACEHOLDERS: Final = _RELEASE_3_0
    OWN_LOOPBACKS: Final = _RELEASE_3_0
    RANGES: Final = _RELEASE_3_0


CAPABILITIES: Final = {
    "keeps_checkpoints": _RELEASE_1_2,
    "merges_checkpoints": _RELEASE_2_0,
    "sets_time_limits": _RELEASE_2_0,
    "shares_gpus": _RELEASE_2_0,
    "copies_results": _RELEASE_2_1,
    "holds_leases": _RELEASE_2_1,
    "exchanges_files": _RELEASE_3_0,
    "seals_results": _RELEASE_3_0,
    "runs_ranges": _RELEASE_3_0,
}
"""The first version with each flag that an agent sets in its `Hello`."""

ADDED_RESPONSE_KEYS: Final = {
    "AgentDetails": {"copy_delay", "excluded_jobs"},
    "ClusterSummary": {"dropped_notifications"},
    "JobVolumeRow": {"expires_at_ms", "is_given_up"},
    "LoginFlows": {"authorization_url"},
    "Problem": {"code", "count", "is_total", "labels"},
    "TaskUsage": {"gpus"},
    "UnderReplication": {"is_lost"},
}
"""The keys that masters of release 2.1 do not send, by class. Clients do without them."""
