"""Sends status updates to frameworks, and retries until they are acknowledged."""

from functools import partial
from typing import Final

from msgspec.structs import replace

from master.leader.chore import Chore
from master.leader.deliveries import Delivery
from master.leader.effects import LeaderEffect, SendUpdate
from master.leader.long_answers import respond_in_batches
from master.leader.master_updates import state_known_to
from master.leader.state import LeaderState
from master.presence.frameworks import FrameworkStream
from trimast.model.ids import TaskId, TaskKey
from trimast.model.status_update import StatusUpdate

REPEATED_MAX: Final = 200


def deliver(state: LeaderState, update: StatusUpdate, now_ms: int) -> list[LeaderEffect]:
    """Send a committed status update. A disconnected framework receives it on its return."""
    stream = state.frameworks.stream_of.get(update.framework_id)
    if stream is None or update.task_id in stream.undelivered:
        return []
    return [_send(state, stream, update, now_ms)]


def deliver_all(state: LeaderState, stream: FrameworkStream, now_ms: int) -> list[LeaderEffect]:
    """Send all unacknowledged reports to a framework that has just subscribed."""
    task_ids = state.registry.task_ids_with_reports(stream.framework_id)
    stream.undelivered = dict.fromkeys(task_ids)
    return respond_in_batches(stream, task_ids, partial(_send_reports, state, stream), now_ms)


def _send_reports(
    state: LeaderState, stream: FrameworkStream, task_id: TaskId, now_ms: int
) -> list[LeaderEffect]:
    stream.undelivered.pop(task_id)
    task = state.registry.tasks.get(TaskKey(stream.framework_id, task_id))
    reports = task.reports if task is not None else ()
    return [_send(state, stream, report, now_ms) for report in reports]


def _send(
    state: LeaderState, stream: FrameworkStream, update: StatusUpdate, now_ms: int
) -> SendUpdate:
    key = TaskKey(update.framework_id, update.task_id)
    again_ms = now_ms + state.settings.report_retry_first_ms
    state.deliveries.add(Delivery(key, update.uuid, 1, again_ms))
    return SendUpdate(stream.stream_id, _as_known(state, update))


def retry_deliveries(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Resend overdue status updates with exponential backoff."""
    effects: list[LeaderEffect] = []
    due = state.deliveries.take_due(now_ms, REPEATED_MAX)
    for delivery in due:
        report = _waiting_report(state, delivery)
        stream = state.frameworks.stream_of.get(delivery.key[0])
        if report is None or stream is None:
            continue
        wait_ms = state.settings.report_retry_first_ms << min(delivery.attempts, 30)
        again_ms = now_ms + min(wait_ms, state.settings.report_retry_max_ms)
        state.deliveries.add(delivery._replace(attempts=delivery.attempts + 1, again_ms=again_ms))
        effects.append(SendUpdate(stream.stream_id, _as_known(state, report), is_repeat=True))
    state.reschedule(Chore.REPEAT_REPORTS, now_ms, is_more=len(due) == REPEATED_MAX)
    return effects


def _waiting_report(state: LeaderState, delivery: Delivery) -> StatusUpdate | None:
    task = state.registry.tasks.get(delivery.key)
    reports = task.reports if task is not None else ()
    return next((report for report in reports if report.uuid == delivery.uuid), None)


def _as_known(state: LeaderState, update: StatusUpdate) -> StatusUpdate:
    known = state_known_to(state, update.framework_id, update.state)
    return update if known is update.state else replace(update, state=known)
