"""The registry on the log announces new epochs."""

import pytest

from tests.harness.leader.led_cluster import a_task
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.command import Entry
from trimast.master.registry.epochs import BeginEpoch, ConfirmQuorum
from trimast.master.registry.frameworks.tasks import LaunchTask
from trimast.master.registry.outcome import APPLIED
from trimast.master.server.registry_codec import command_to_bytes
from trimast.master.server.registry_log import RegistryLog
from trimast.model.ids import AgentId, FrameworkId, MasterId, TaskId
from trimast.model.refusal import RefusalReason, Refused


def watched() -> tuple[RegistryLog, list[int]]:
    """A log, and the epochs that it has announced."""
    log, told = RegistryLog(), list[int]()
    log.epoch_begun = lambda: told.append(log.state.epoch)
    return log, told


def apply_two_epochs(log: RegistryLog) -> None:
    for index, epoch in ((1, 0), (3, 1)):
        log.apply(index, command_to_bytes(Entry(epoch, 7, BeginEpoch(MasterId("m1")))))
        log.apply(index + 1, command_to_bytes(Entry(epoch + 1, 7, ConfirmQuorum())))


def test_epochs_are_announced_once_applied() -> None:
    log, told = watched()
    apply_two_epochs(log)
    assert told == [1, 2]


def test_commands_of_clients_are_announced_with_their_place_in_the_entry() -> None:
    log, told = RegistryLog(), list[tuple[tuple[int, int], str]]()
    log.applied = lambda at, entry, _outcome: told.append((at, entry.by))
    log.apply(1, command_to_bytes(Entry(0, 7, BeginEpoch(MasterId("m1")))))
    for by in ("alice", "", "bob"):
        log.apply(2, command_to_bytes(Entry(1, 7, ConfirmQuorum(), by)))
    log.apply(3, command_to_bytes(Entry(1, 7, ConfirmQuorum(), "carol")))
    assert told == [((2, 0), "alice"), ((2, 2), "bob"), ((3, 0), "carol")]


def test_launches_of_frameworks_are_announced_also_if_they_are_refused() -> None:
    log, told = RegistryLog(), list[tuple[tuple[int, int], str]]()
    log.launched = lambda at, _entry, outcome, by: told.append((at, f"{by}: {outcome}"))
    log.apply(1, command_to_bytes(Entry(0, 7, BeginEpoch(MasterId("m1")))))
    log.apply(2, command_to_bytes(Entry(1, 7, LaunchTask(FrameworkId("f"), a_task(TaskId("t"))))))
    [(at, text)] = told
    assert at == (2, 0)
    assert text.startswith(": ")
    assert "FRAMEWORK_UNKNOWN" in text


def test_an_installed_snapshot_announces_its_epoch() -> None:
    ahead, _ = watched()
    apply_two_epochs(ahead)
    behind, told = watched()
    behind.replaced = told.append
    restored = behind.restore(4)
    for chunk in ahead.capture().chunks():
        restored.take(chunk)
    restored.install()
    assert told == [4, 2]


def test_the_audit_log_is_on_disk_before_a_snapshot_replaces_the_log() -> None:
    log, order = RegistryLog(), list[str]()
    log.before_snapshot = lambda: lambda: order.append("synced")
    chunks = log.capture().chunks()
    assert order == []
    order.append(type(next(chunks)).__name__)
    assert order == ["synced", "bytes"]


def test_a_command_that_raises_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    log, failures = RegistryLog(), list[str]()
    log.failed = failures.append
    log.apply(1, command_to_bytes(Entry(0, 7, BeginEpoch(MasterId("m1")))))

    def careless(*_arguments: object) -> None:
        raise KeyError("a bug")

    monkeypatch.setattr(DrainAgent, "apply", careless)
    outcome = log.apply(2, command_to_bytes(Entry(1, 7, DrainAgent(AgentId("a"), None))))
    assert isinstance(outcome, Refused)
    assert outcome.reason is RefusalReason.INTERNAL_ERROR
    assert "log entry 2" in outcome.detail
    assert failures == ["applying"]
    assert log.apply(3, command_to_bytes(Entry(1, 7, ConfirmQuorum()))) is APPLIED


def test_a_listener_that_raises_does_not_change_the_outcome() -> None:
    log, failures = RegistryLog(), list[str]()
    log.failed = failures.append

    def careless() -> None:
        raise KeyError("a bug")

    log.epoch_begun = careless
    assert log.apply(1, command_to_bytes(Entry(0, 7, BeginEpoch(MasterId("m1"))))) is APPLIED
    assert failures == ["announcing"]
