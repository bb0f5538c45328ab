"""Messages of agents in both versions of the link, and what a master refuses or repairs."""

from pathlib import Path
from typing import Any, Final, get_args

import pytest
from msgspec.structs import replace

from tests.harness.agent.full_messages import FULL_HELLO, FULL_REPORT, FULL_SOURCE
from tests.harness.agent.one_agent import KEY, LINK, RUNNING
from tests.harness.recorded_bytes import assert_as_recorded
from trimast.agent.server.link_codec import message_to_protos
from trimast.link.reports import INCOMPLETE_REPORT, report_from_proto, report_to_proto
from trimast.master.server.agent_service import event_from_message
from trimast.model import agent_link
from trimast.model.agent import HeldTask, HeldVolume
from trimast.model.attributes import Attribute
from trimast.model.ids import ExecutorId, JobName
from trimast.model.jobs.checkpoints import CopyOutcome, TakenCheckpoint
from trimast.model.jobs.results import Upload
from trimast.model.jobs.uses import ServiceUse
from trimast.model.resources import SCALAR_MILLI_MAX, Resources
from trimast.model.status_update import (
    ERROR_LINE_CHARS_MAX,
    EXIT_CODE_LABEL,
    TIMESTAMP_MS_MAX,
    CallCounts,
    RunSummary,
)
from trimast.net.grpc.messages import RESOURCES_MAX, BadMessage
from trimast.protos.trimast.v1.agent_link_pb2 import AgentMessage

MESSAGES: Final[list[agent_link.AgentMessage]] = [
    FULL_HELLO,
    replace(FULL_HELLO, agent_id=None),
    agent_link.StatusReports(LINK, (RUNNING, FULL_REPORT)),
    agent_link.DiskSpace(LINK, is_short=False),
    agent_link.Health(LINK, "no mount"),
    agent_link.Stall(LINK, ""),
    agent_link.BrokenGpus(LINK, FULL_HELLO.broken_gpus),
    agent_link.Inventory(LINK, (HeldTask(*KEY, 7),)),
    agent_link.Pong(LINK, (agent_link.TaskSample(KEY.task_id, CallCounts(1, 2), 0),)),
    agent_link.Goodbye(LINK),
    agent_link.FollowServices(LINK, (ServiceUse("db", "ann", 7),)),
    agent_link.StopAnnounced(LINK),
    agent_link.ResultsVerified(LINK, (0, 7)),
    agent_link.ResultsCopied(LINK, 3, (0,), (1,), (2,), (3,), "no room", is_job_at_fault=True),
    agent_link.ResultsDamaged(LINK, JobName("train"), 9, (agent_link.ExpectedResult(0, 1),)),
    agent_link.CheckpointCopied(LINK, FULL_SOURCE.id, CopyOutcome.LOST),
    agent_link.ManifestWritten(LINK, "ann/train.7.0000000000008", 9, has_failed=True),
    agent_link.MessageFromExecutor(LINK, KEY.framework_id, ExecutorId("x"), b"data"),
    agent_link.ExecutorExited(LINK, KEY.framework_id, ExecutorId("x"), 256),
    agent_link.VolumesDestroyed(LINK, (HeldVolume("web", "v", 1),)),
]


def encode(sent: agent_link.AgentMessage) -> bytes:
    [message] = message_to_protos(sent)
    return message.SerializeToString()


def received(sent: agent_link.AgentMessage) -> object:
    return event_from_message(LINK, AgentMessage.FromString(encode(sent)))


def test_every_message_arrives_unchanged() -> None:
    assert set(map(type, MESSAGES)) == set(get_args(agent_link.AgentMessage))
    assert [received(sent) for sent in MESSAGES] == list[object](MESSAGES)


def test_a_report_carries_its_checkpoint() -> None:
    taken = TakenCheckpoint(bytes(32), 6, is_stored=True, error="why", is_empty=True)
    report = replace(FULL_REPORT, summary=RunSummary(checkpoint=taken))
    sent = agent_link.StatusReports(LINK, (report,))
    assert received(sent) == sent


def test_messages_are_written_as_recorded() -> None:
    written = [(type(sent).__name__, encode(sent)) for sent in MESSAGES]
    assert_as_recorded(Path(__file__).parent / "recorded" / "agent_messages", written)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"hostname": ""}, "hostname"),
        ({"http_port": 70_000}, "port"),
        ({"attributes": (Attribute("a", "b"),) * (RESOURCES_MAX + 1)}, "too many"),
        ({"resources": Resources.of({f"r{n}": 1 for n in range(RESOURCES_MAX + 1)})}, "too many"),
        ({"resources": Resources.of({"": 1})}, "no name"),
        ({"resources": Resources.of({"a;b": 1})}, "must not contain"),
        ({"resources": Resources.of({"cpus(%2A)": 1})}, "reservation"),
        ({"resources": Resources.of({"gpus": 500})}, "gpus"),
        ({"resources": Resources.of({"a": SCALAR_MILLI_MAX, "a(db)": 1000})}, "at most"),
        ({"resources": Resources(ranges=(("ports", ((2, 1),)),))}, "before it begins"),
    ],
)
def test_an_invalid_description_is_refused(fields: dict[str, Any], error: str) -> None:
    with pytest.raises(BadMessage, match=error):
        received(replace(FULL_HELLO, info=replace(FULL_HELLO.info, **fields)))


@pytest.mark.parametrize("fields", [{"uuid": b"short"}, {"sequence": 0}, {"state": "asleep"}])
def test_a_report_needs_its_identity_and_a_known_state(fields: dict[str, Any]) -> None:
    with pytest.raises(BadMessage):
        received(agent_link.StatusReports(LINK, (replace(RUNNING, **fields),)))


def test_a_report_with_a_malformed_detail_keeps_its_state() -> None:
    message = report_to_proto(FULL_REPORT)
    message.limitation.scalars.add(name="a(", milli=1)
    update = report_from_proto(message)
    assert update.message.startswith(INCOMPLETE_REPORT)
    assert update == replace(FULL_REPORT, limitation=None, check=None, message=update.message)


def test_unknown_and_excessive_values_of_a_report_are_replaced() -> None:
    message = report_to_proto(FULL_REPORT)
    message.reason = message.summary.upload = "of_a_later_release"
    message.timestamp_ms = 2**62
    message.summary.last_error_line = "x" * 1000
    message.labels.add(name=EXIT_CODE_LABEL, value="many")
    assert FULL_REPORT.summary is not None
    summary = replace(
        FULL_REPORT.summary, upload=Upload.FAILED, last_error_line="x" * ERROR_LINE_CHARS_MAX
    )
    expected = replace(FULL_REPORT, reason=None, timestamp_ms=TIMESTAMP_MS_MAX, summary=summary)
    assert report_from_proto(message) == expected
