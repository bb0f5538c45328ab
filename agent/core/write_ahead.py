"""Queues records for the journal, with the consequences that must wait until they are on disk."""

from collections.abc import Iterable

from trimast.agent.core import records as rec
from trimast.agent.core.effects import WriteRecords
from trimast.agent.core.records import Record
from trimast.agent.core.state import AgentState, Consequence


def write(
    state: AgentState, records: Iterable[Record], consequences: Iterable[Consequence] = ()
) -> WriteRecords:
    """Return the effect that writes these records, preceded by any deferred records.

    Args:
        consequences: Released once these records and all earlier ones are on disk.
    """
    deferred = state.deferred
    state.deferred = []
    state.batch_id += 1
    state.unwritten.append((state.batch_id, tuple(consequences)))
    return WriteRecords(state.batch_id, (*deferred, *records))


def written(state: AgentState, batch_id: int) -> list[Consequence]:
    """Remove and return the consequences of all batches up to `batch_id`, in order."""
    consequences: list[Consequence] = []
    while state.unwritten and state.unwritten[0][0] <= batch_id:
        consequences += state.unwritten.popleft()[1]
    return consequences


def records_of(state: AgentState) -> list[rec.Record]:
    """Return the records that reproduce the state, for compaction.

    They include state that is not on disk yet. Its records may be appended again, which is
    harmless.
    """
    records: list[rec.Record] = []
    if state.agent_id is not None:
        records.append(rec.AgentRegistered(state.agent_id, state.cluster_uuid))
    if state.described is not None:
        records.append(state.described)
    if state.epoch_seen:
        records.append(rec.EpochSeen(state.epoch_seen))
    if state.ended:
        records.append(rec.TasksForgotten(tuple(state.ended.items())))
    for executor in state.executors.values():
        records.append(rec.ExecutorAccepted(executor.key, executor.fence, executor.metadata))
        if executor.pid:
            records.append(
                rec.ProcessSpawned(
                    key=executor.key.process_key,
                    fence=executor.fence,
                    pid=executor.pid,
                    start_ticks=executor.start_ticks,
                    boot_id=executor.boot_id,
                )
            )
    for task in state.tasks.values():
        # Acknowledged reports are left out, so `settled` preserves their count. If the numbering
        # began again after a restart, the masters would discard new reports as duplicates.
        records.append(rec.TaskAccepted(task.key, task.fence, task.stream.settled, task.metadata))
        if task.is_live and task.pid:
            records.append(
                rec.ProcessSpawned(
                    key=task.key,
                    fence=task.fence,
                    pid=task.pid,
                    start_ticks=task.start_ticks,
                    boot_id=task.boot_id,
                )
            )
        if task.acknowledged:
            records.append(rec.StatusesAcknowledged(task.key, task.fence, tuple(task.acknowledged)))
        records.extend(rec.StatusReported(update) for update in task.stream.unacknowledged)
    return records
