"""The rule that assigns each test to one tier, and so to one target of the Makefile.

`pytest --tier short --tier rest` selects what CI runs.
"""

from collections.abc import Container
from enum import StrEnum
from typing import Final


class Tier(StrEnum):
    SHORT = "short"
    """`make test`: needs no root, no system package, and only the extra `test`."""
    REST = "rest"
    """`make test-rest`: all else that CI runs."""
    LONG = "long"
    """`make test-long`, before a release."""
    CONTAINERS = "containers"
    """`make test-containers`, before a release."""
    TEST_BED = "test-bed"
    """`make test-machines` and `make test-kubernetes`, before a release."""


CI_TIERS: Final = (Tier.SHORT, Tier.REST)

REST_PATHS: Final = (
    # These start clusters of processes.
    "tests/conformance",
    "tests/consistency",
    "tests/fuzz",
    "tests/incident",
    "tests/integration",
    "tests/trimast/local",
    # These start processes for most of their tests, or change the system as root.
    "tests/agent/environments",
    "tests/agent/launcher",
    "tests/agent/mesos/test_nested_calls.py",
    "tests/agent/runtime",
    "tests/agent/sandbox/test_bounded_work.py",
    "tests/agent/server/test_exec_routes.py",
    "tests/agent/server/test_stall_monitor.py",
    "tests/agent/test_assembly.py",
    "tests/agent/test_main.py",
    "tests/master/test_main.py",
    "tests/master/test_two_years.py",
    "tests/replication/node/test_no_pickle.py",
    "tests/trimast/cli/machines/test_service_account.py",
    "tests/trimast/cli/task/test_exec.py",
    "tests/trimast/cli/test_main.py",
    "tests/trimast/jobs/calls/test_payload.py",
    "tests/trimast/jobs/environments",
    "tests/trimast/process/test_fatal.py",
    "tests/trimast/process/test_server_start.py",
    "tests/with_quotas.py",
    # These are the largest of the simulations and of the tests with generated loads.
    "tests/master/api/test_changes.py",
    "tests/master/leader/agents/test_random_outages.py",
    "tests/master/leader/frameworks/test_offer_pacing.py",
    "tests/master/leader/frameworks/test_update_order.py",
    "tests/master/leader/jobs/test_availability.py",
    "tests/master/leader/jobs/test_cron.py",
    "tests/master/leader/jobs/test_invariants.py",
    "tests/master/leader/scheduler/test_turns.py",
    "tests/master/leader/test_loop_latency.py",
    "tests/master/leader/test_restore_hold.py",
    "tests/master/leader/test_wrong_clocks.py",
    "tests/master/server/test_round_trip.py",
    "tests/replication/raft/test_snapshot_sender.py",
    "tests/simulation/cluster/test_buggy_cores.py",
    "tests/simulation/cluster/test_process_faults.py",
    "tests/simulation/cluster/test_progress.py",
    "tests/simulation/cluster/test_random_jobs.py",
    "tests/simulation/raft/test_autopilot.py",
    "tests/simulation/raft/test_enumerated_faults.py",
    "tests/simulation/raft/test_progress.py",
    "tests/simulation/raft/test_short_disks.py",
    "tests/simulation/raft/test_snapshots.py",
    "tests/trimast/jobs/test_outputs.py",
    "tests/trimast/net/grpc/test_server.py",
    "tests/trimast/process/test_garbage_collector.py",
    # These check the packages, the source and the tools of developers.
    "tests/agent/test_path_access.py",
    "tests/deploy",
    "tests/mutants",
    "tests/protos",
    "tests/release_check",
    "tests/test_guarantees.py",
    "tests/test_tidy.py",
    "tests/test_time_assertions.py",
)
"""The files and directories that `make test` leaves out, relative to the root of the checkout."""
_TEST_BED_PATHS: Final = ("tests/kubernetes", "tests/machines")


def find_tier(path: str, marks: Container[str]) -> Tier:
    """Return the tier of a test with these marks, in the file with this relative path."""
    if any(_is_within(path, bed_path) for bed_path in _TEST_BED_PATHS):
        return Tier.TEST_BED
    if "containers" in marks:
        return Tier.CONTAINERS
    if "long" in marks:
        return Tier.LONG
    if any(_is_within(path, rest_path) for rest_path in REST_PATHS):
        return Tier.REST
    return Tier.SHORT


def can_contain(path: str, tier: Tier) -> bool:
    """Return whether a file or directory can have a test of this tier, without importing it.

    A mark can only take a test out of CI. So each run of CI imports only its own files, which
    saves time, and the short one does without the packages that the other files import.
    """
    if tier not in CI_TIERS or find_tier(path, marks=()) is tier:
        return True
    return tier is Tier.REST and any(_is_within(rest_path, path) for rest_path in REST_PATHS)


def _is_within(path: str, ancestor: str) -> bool:
    return path == ancestor or path.startswith(f"{ancestor}/")
