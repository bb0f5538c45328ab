"""Jobs <-> their messages in the replicated log and in snapshots."""

from typing import Final

from msgspec.structs import replace

from master.edge.converters import CONVERTERS
from master.registry.jobs.records import GoodVersion, Instance, JobRecord
from master.registry.jobs.reporting import ReportInstances
from protos.trimast.v1 import registry_jobs_pb2 as pb
from trimast.edge.wire.message_map import Converter, MessageMap
from trimast.edge.wire.status_codec import (
    status_report_from_proto,
    status_report_to_proto,
    task_state_from_number,
    task_state_to_proto,
)
from trimast.model.ids import AgentId, TaskId
from trimast.model.job import JOBS, JobInfo
from trimast.model.status_update import StatusSource, StatusUpdate


def _bits_to_bytes(bits: int) -> bytes:
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


_BITS: Final = Converter(_bits_to_bytes, lambda data: int.from_bytes(data, "little"))

FROM_1: Final = Converter(int, lambda version: version or 1)
"""For versions, which the first masters did not write."""

JOB: Final = MessageMap(JobInfo, pb.JobInfo, CONVERTERS)
_RECORD: Final = MessageMap(
    JobRecord,
    pb.SnapshotJob,
    {
        **CONVERTERS,
        JobInfo: JOB,
        "failed": _BITS,
        "again": _BITS,
        "version": FROM_1,
        "newest_version": FROM_1,
    },
    besides=("good", "good_version", "instances"),
)
_INSTANCE: Final = MessageMap(
    Instance, pb.SnapshotInstance, {"version": FROM_1}, besides=("number",)
)


def fill_reports(message: pb.ReportInstances, command: ReportInstances) -> None:
    """The end of a task needs few fields. There may be hundreds a second."""
    for update in command.updates:
        if not update.state.is_terminal:
            message.reports.append(status_report_to_proto(update))
            continue
        message.ends.add(
            task_id=update.task_id,
            fence=update.fence,
            state=task_state_to_proto(update.state),
            sequence=update.sequence,
            message=update.message,
            exit_code=update.exit_code,
            signal=update.signal,
        )


def read_reports(message: pb.ReportInstances) -> ReportInstances:
    running = map(status_report_from_proto, message.reports)
    return ReportInstances((*map(_end_from_proto, message.ends), *running))


def _end_from_proto(message: pb.InstanceEnd) -> StatusUpdate:
    return StatusUpdate(
        framework_id=JOBS,
        task_id=TaskId(message.task_id),
        agent_id=AgentId(""),
        state=task_state_from_number(message.state),
        source=StatusSource.AGENT,
        timestamp_ms=0,
        sequence=message.sequence,
        fence=message.fence,
        message=message.message,
        exit_code=message.exit_code if message.HasField("exit_code") else None,
        signal=message.signal if message.HasField("signal") else None,
    )


def job_record_to_proto(job: JobRecord, instances: list[tuple[int, Instance]]) -> pb.SnapshotJob:
    message = _RECORD.write(job)
    if job.good is not None:
        message.good_version = job.good.number
        JOB.fill(message.good, job.good.info)
    for number, instance in instances:
        _INSTANCE.fill(message.instances.add(number=number), instance)
    return message


def job_record_from_proto(
    message: pb.SnapshotJob,
) -> tuple[JobRecord, list[tuple[int, Instance]]]:
    record = _RECORD.read(message)
    if message.HasField("good"):
        good = GoodVersion(message.good_version, JOB.read(message.good))
        record = replace(record, good=good)
    return record, [(each.number, _INSTANCE.read(each)) for each in message.instances]
