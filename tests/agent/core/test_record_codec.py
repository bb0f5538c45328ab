from pathlib import Path
from typing import get_args

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, FINISHED, KEY, OTHER, report, uuid
from tests.harness.agent.one_executor import EXECUTOR, METADATA, NAME
from tests.harness.recorded_bytes import assert_as_recorded
from trimast.agent.core import records as rec
from trimast.agent.core.records import records_from_bytes, records_to_bytes
from trimast.agent.core.tasks.task import TaskMetadata, TaskMonitoring
from trimast.agent.launcher.json_codec import DecodeError
from trimast.model.checks import Check, CheckResult, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerStatus
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import TaskState

CHECK = Check(Probe(ProbeKind.COMMAND, CommandInfo("true")))
STRANGE = TaskKey(FrameworkId('a "quoted" one, [1]'), TaskId("ünïcødé…"))
RECORDS: list[rec.Record] = [
    rec.AgentRegistered(AGENT),
    rec.EpochSeen(2**63),
    rec.StatusReported(replace(FINISHED, message="cannot unpack caf\udce9.txt")),
    rec.AgentConfigured("cpus:1", (("räck", "r:1"), ("a", ""))),
    rec.TaskAccepted(STRANGE, 7, 3),
    rec.TaskAccepted(STRANGE, 8, 0, TaskMetadata("boot", 100, "näme", "cpus:1", True)),
    rec.ProcessSpawned(KEY, 7, 42, 99, "boot-1"),
    rec.StatusReported(FINISHED),
    rec.StatusReported(
        report(
            9,
            TaskState.LOST,
            source=StatusSource.AGENT,
            reason=StatusReason.AGENT_RESTARTED,
            message="line\nbreak \0 and \x1b[31m",
            signal=9,
        )
    ),
    rec.ReportsAcknowledged((uuid(1), uuid(2))),
    rec.TasksForgotten(((KEY, 7), (OTHER, 8))),
    rec.ExecutorAccepted(EXECUTOR, 7, METADATA),
    rec.ExecutorEnded(EXECUTOR, 7),
    rec.StatusesAcknowledged(KEY, 7, (uuid(1), uuid(2))),
    rec.TaskAccepted(KEY, 7, 0, TaskMetadata(executor_id=NAME)),
    rec.TaskAccepted(
        KEY, 7, 0, TaskMetadata(watch=TaskMonitoring(check=CHECK, max_completion_ms=5))
    ),
    rec.TaskAccepted(KEY, 7, 0, TaskMetadata(limits=(("cpus", 5), ("mem", None)))),
    rec.TaskAccepted(KEY, 7, 0, TaskMetadata(limits=(("cpus", 5),), has_own_network=True)),
    rec.TaskAccepted(KEY, 7, 0, TaskMetadata(has_own_network=True)),
    rec.TaskAccepted(KEY, 7, 0, TaskMetadata(executor_id=NAME, group_size=2)),
    rec.StatusReported(replace(FINISHED, limitation=Resources.of({"mem": 7}))),
    rec.StatusReported(replace(FINISHED, is_paused=True)),
    rec.StatusReported(replace(FINISHED, container=ContainerStatus("7-abc", 42, "10.0.0.1"))),
    rec.StatusReported(
        replace(
            FINISHED,
            executor_id=NAME,
            healthy=False,
            data=b"\0",
            labels=(("k", "v"),),
            check=CheckResult(ProbeKind.TCP, succeeded=True),
        )
    ),
]


def test_records_are_read_as_they_were_written() -> None:
    assert records_from_bytes(records_to_bytes(RECORDS)) == RECORDS


def test_records_never_contain_zero_bytes() -> None:
    assert b"\0" not in records_to_bytes(RECORDS)


@pytest.mark.parametrize(
    "line",
    [
        b"",
        b"[[]]",
        b"{}",
        b"null",
        b"5",
        b'[["no such kind"]]',
        b'[["EpochSeen"]]',
        b'[["EpochSeen","1"]]',
        b'[["ReportsAcknowledged",["z"]]]',
        b'[["TasksForgotten",[1]]]',
        b"\xff",
        b'[[["AgentRegistered"]]]',
        b'[["StatusReported",["f","t","a","no state","agent",1]]]',
    ],
)
def test_an_unreadable_record_raises_an_error(line: bytes) -> None:
    with pytest.raises(DecodeError):
        records_from_bytes(line)


def test_records_are_written_as_recorded() -> None:
    assert {type(record) for record in RECORDS} == set(get_args(rec.Record))
    written = [(type(record).__name__, records_to_bytes([record])) for record in RECORDS]
    assert_as_recorded(Path(__file__).parent / "recorded" / "records", written)
