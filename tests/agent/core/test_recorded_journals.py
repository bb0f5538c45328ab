"""Journals that version 0.1 has written: tasks outlive an upgrade, so they must stay readable."""

import shutil
from pathlib import Path

from tests.harness.agent.one_agent import INFO
from tests.harness.launcher.rig import launch_id
from trimast.agent.core.records import (
    ExecutorEnded,
    StatusesAcknowledged,
    StatusReported,
    TaskAccepted,
    records_from_bytes,
    records_to_bytes,
)
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentRules
from trimast.agent.core.tasks.task import TaskMetadata, TaskMonitoring
from trimast.agent.launcher.journal import Journal
from trimast.agent.launcher.journal_format import read_frames
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import LaunchPhase
from trimast.model.checks import Check, CheckResult, Probe, ProbeKind
from trimast.model.container import ContainerStatus
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState

RECORDED = Path(__file__).parent / "recorded"
FRAMEWORK = FrameworkId("f")
KEY = TaskKey(FRAMEWORK, TaskId("t"))
OTHER = TaskKey(FRAMEWORK, TaskId("ü"))


def agent_journal() -> tuple[bytes, bytes]:
    data = (RECORDED / "agent_journal").read_bytes()
    [payload], _ = read_frames(data)
    return data, payload


def test_records_of_tasks_are_read() -> None:
    records = records_from_bytes(agent_journal()[1])
    watch = TaskMonitoring(
        Check(Probe(ProbeKind.TCP, port=80), 1, 2, 3), None, 9000, (("A", "1"),), "web"
    )
    metadata = TaskMetadata(
        "boot-1", 500, "name", "cpus:0.1", True, None, watch, ExecutorId("pair")
    )
    assert TaskAccepted(KEY, 7, 1, metadata) in records
    limits = (("cpus", None), ("mem", 64000))
    metadata = TaskMetadata(
        "boot-1", None, "o", "mem:32", executor_id=ExecutorId("x"), limits=limits
    )
    accepted = [record for record in records if isinstance(record, TaskAccepted)]
    assert accepted[1].metadata.limits == metadata.limits
    assert (accepted[1].metadata.executor_id, accepted[1].metadata.group_size) == ("x", 2)
    assert accepted[2].metadata.has_own_network
    assert StatusesAcknowledged(OTHER, 8, (b"\3" * 16,)) in records


def test_records_of_reports_are_read() -> None:
    records = records_from_bytes(agent_journal()[1])
    plain, failed, full = [record for record in records if isinstance(record, StatusReported)]
    assert plain.update.uuid == bytes(range(16))
    assert failed.update.reason is StatusReason.CONTAINER_LIMITATION_MEMORY
    assert failed.update.limitation == Resources.of({"mem": 32000})
    assert full.update == StatusUpdate(
        FRAMEWORK,
        OTHER.task_id,
        AgentId("agent-1"),
        TaskState.RUNNING,
        StatusSource.EXECUTOR,
        5,
        b"\2" * 16,
        1,
        8,
        executor_id=ExecutorId("x"),
        healthy=False,
        data=b"\0data",
        labels=(("a", "b"),),
        check=CheckResult(ProbeKind.TCP, succeeded=True),
        is_paused=True,
        container=ContainerStatus("c", 42, "10.0.0.1"),
    )


def test_an_agent_recovers_from_the_recorded_journal() -> None:
    records = records_from_bytes(agent_journal()[1])
    assert records_from_bytes(records_to_bytes(records)) == records
    live = [record for record in records if not isinstance(record, ExecutorEnded)]
    state, _ = recover(live, AgentRules(), INFO)
    assert (state.agent_id, state.epoch_seen) == ("agent-1", 3)
    assert (state.ended[KEY], [*state.tasks]) == (7, [OTHER, (FRAMEWORK, "n")])


def test_the_journal_of_a_launcher_is_read(tmp_path: Path) -> None:
    shutil.copy(RECORDED / "launcher_journal", tmp_path / "journal")
    journal = Journal(str(tmp_path))
    journal.close()
    assert journal.damage == []
    running, ended = LaunchPhase.RUNNING, LaunchPhase.ENDED
    assert journal.launches == {
        launch_id("t"): Launch(
            launch_id("t"), running, 11, 1, "boot", "/box", mark="by_order", cgroup="g"
        ),
        launch_id("u"): Launch(
            launch_id("u"), ended, 12, 2, "boot", "/box", signal=9, memory=(1, 2, 3)
        ),
        launch_id("v"): Launch(launch_id("v"), running, boot_id="boot", cgroup="g-v"),
    }
