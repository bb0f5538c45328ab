"""Checks the simulation itself: variants that are known to be wrong fail within some seeds."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from tests.simulation.cluster.agent_actor import AgentActor
from tests.simulation.cluster.processes import Processes
from tests.simulation.cluster.verdicts import check_story, told
from trimast.agent.core.effects import FindProcess, WriteRecords
from trimast.agent.core.events import ProcessMissing, RecordsWritten
from trimast.master.leader.agents import registration
from trimast.master.leader.frameworks import status_updates, subscription
from trimast.master.registry.apply import apply
from trimast.master.registry.command import Commit, Entry
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.frameworks.tasks import UpdateTaskStatus
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.master.server import registry_log
from trimast.model.ids import TaskKey
from trimast.model.task_lifecycle import TaskState

pytestmark = pytest.mark.long

SEEDS = 60
"""One story in ten meets the rarest of these."""
Patch = Callable[[pytest.MonkeyPatch], None]


def commands_of_any_epoch(patch: pytest.MonkeyPatch) -> None:
    """Apply the commands of deposed leaders."""

    def careless(state: RegistryState, index: int, entry: Entry) -> Outcome:
        if not isinstance(entry.command, BeginEpoch):
            entry = replace(entry, epoch=state.epoch)
        return apply(state, index, entry)

    patch.setattr(registry_log, "apply", careless)


def launches_are_not_repeated(patch: pytest.MonkeyPatch) -> None:
    """Do not send a launch again that the agent did not receive."""
    patch.setattr(registration, "run_task", lambda *_: None)


def reports_are_sent_once(patch: pytest.MonkeyPatch) -> None:
    """Send each update to the framework once only."""
    patch.setattr(subscription, "deliver_all", lambda *_: [])
    patch.setattr(status_updates, "_waiting_report", lambda *_: None)


def resources_are_kept(patch: pytest.MonkeyPatch) -> None:
    """Do not free the resources of a task that has finished."""
    patch.setattr(TaskRecord, "holds_resources", property(lambda _: True))


def reports_are_not_counted(patch: pytest.MonkeyPatch) -> None:
    """Accept a repeated report again."""
    take = UpdateTaskStatus.apply

    def careless(command: UpdateTaskStatus, state: RegistryState, commit: Commit) -> Outcome:
        task = state.tasks.get(TaskKey(command.update.framework_id, command.update.task_id))
        if task is not None:
            before = command.updates[0].sequence - 1
            state.tasks[task.key] = replace(task, sequence=before, state=TaskState.STAGING)
        return take(command, state, commit)

    patch.setattr(UpdateTaskStatus, "apply", careless)


def records_are_promised_before_they_are_written(patch: pytest.MonkeyPatch) -> None:
    """Continue before records are on disk. A crash then loses records that were acted upon."""
    write = AgentActor._write

    def careless(actor: AgentActor, order: WriteRecords) -> None:
        write(actor, WriteRecords(order.batch_id, order.records))
        actor._feed_later(RecordsWritten(order.batch_id))

    patch.setattr(AgentActor, "_write", careless)


def what_ran_is_not_looked_for(patch: pytest.MonkeyPatch) -> None:
    """After a restart, treat the agent's tasks as never started."""

    def careless(processes: Processes, order: FindProcess) -> None:
        processes._tell_soon(ProcessMissing(order.key, order.fence))

    patch.setattr(Processes, "find", careless)


VARIANTS: list[Patch] = [
    commands_of_any_epoch,
    launches_are_not_repeated,
    reports_are_sent_once,
    resources_are_kept,
    reports_are_not_counted,
    records_are_promised_before_they_are_written,
    what_ran_is_not_looked_for,
]


@pytest.mark.parametrize("variant", VARIANTS, ids=lambda v: v.__name__)
def test_a_wrong_variant_is_caught(variant: Patch, monkeypatch: pytest.MonkeyPatch) -> None:
    told.cache_clear()
    variant(monkeypatch)
    try:
        for seed in range(SEEDS):
            try:
                check_story(seed)
            except Exception:
                return  # Caught by a check, or because the run got stuck.
    finally:
        told.cache_clear()
    pytest.fail(f"{variant.__name__} went unnoticed through {SEEDS} stories")
