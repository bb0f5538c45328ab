"""Handles frameworks that subscribe, reconnect, fail over or disconnect."""

from master.leader.delivering import deliver_all
from master.leader.effects import (
    CloseFrameworkStream,
    ConfirmSubscription,
    LeaderEffect,
    SendHeartbeat,
)
from master.leader.events import CommandDecided, FrameworkDisconnected, FrameworkSubscribed
from master.leader.offering import discard_offers_to, resume_offers_to
from master.leader.operation_feedback import send_operation_updates
from master.leader.proposing import propose
from master.leader.silence import clear_filters_of, share_backoff
from master.leader.state import LeaderState
from master.leader.updating import abandon_updates, on_framework_updated
from master.presence.frameworks import FrameworkStream, StreamId
from master.registry.frameworks import (
    PRINCIPAL_CHANGED,
    AdmitFramework,
    MarkFrameworkDisconnected,
    RemoveFramework,
)
from trimast.model.ids import FrameworkId
from trimast.model.job import JOBS
from trimast.model.refusal import RefusalReason, Refused


def on_framework_subscribed(
    state: LeaderState, event: FrameworkSubscribed, now_ms: int
) -> list[LeaderEffect]:
    framework_id = event.framework_id or state.new_framework_id()
    if framework_id == JOBS:
        return [CloseFrameworkStream(event.stream_id, f"The id {JOBS} is reserved for jobs")]
    if framework_id in state.registry.completed_frameworks:
        return [CloseFrameworkStream(event.stream_id, "Framework has been removed")]
    known = state.registry.frameworks.get(framework_id)
    has_other_principal = known is not None and known.info.principal != event.info.principal
    why = (
        PRINCIPAL_CHANGED
        if has_other_principal
        else _validate_framework_count(state, event, framework_id)
    )
    if why is not None:
        return [CloseFrameworkStream(event.stream_id, why, is_refusal=True)]
    state.frameworks.streams[event.stream_id] = FrameworkStream(
        event.stream_id,
        framework_id,
        event.suppressed,
        heartbeat_ms=now_ms,
        client=event.by,
        is_enrolled=event.is_enrolled,
    )
    admission = AdmitFramework(framework_id, event.info)
    return [propose(state, admission, now_ms, event.stream_id, event.by)]


def _validate_framework_count(
    state: LeaderState, event: FrameworkSubscribed, framework_id: FrameworkId
) -> str | None:
    """Return an error if a new framework would exceed the user's limit, or None."""
    frameworks, client = state.registry.frameworks, event.by
    is_limited = state.registry.access.is_limited(client, is_enrolled=event.is_enrolled)
    if framework_id in frameworks or not is_limited:
        return None
    owned = {each.framework_id for each in frameworks.values() if each.info.principal == client}
    for stream in state.frameworks.streams.values():  # The log may not have admitted them yet.
        if stream.client == client and stream.framework_id != framework_id:
            owned.add(stream.framework_id)
    most = state.settings.client_frameworks_max
    if len(owned) < most:
        return None
    return (
        f"{client} has {len(owned)} frameworks, and {most} are allowed; remove some of them first"
    )


def on_framework_admitted(
    state: LeaderState, command: AdmitFramework, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    stream = state.frameworks.streams.get(StreamId(event.correlation_id))
    if stream is not None and stream.subscription and stream.updates:
        return on_framework_updated(state, stream, event, now_ms)
    if isinstance(event.outcome, Refused):
        state.frameworks.streams.pop(StreamId(event.correlation_id), None)
        if stream is None:
            return []
        # Closed without an error, so that the framework tries again.
        is_busy = event.outcome.reason is RefusalReason.OVERLOADED
        return [CloseFrameworkStream(stream.stream_id, "" if is_busy else event.outcome.detail)]
    framework_id = command.framework_id
    subscription = state.registry.frameworks[framework_id].subscription
    if stream is None:  # It has disconnected before it was admitted.
        current = state.frameworks.stream_of.get(framework_id)
        if current is not None:
            current.subscription = subscription
            return []
        return _start_failover_timeout(state, framework_id, subscription, now_ms)
    stream.subscription = subscription
    effects = _replace_former(state, stream, now_ms)
    stream.heartbeat_ms = now_ms + state.settings.heartbeat_ms
    roles = state.registry.frameworks[framework_id].info.roles
    clear_filters_of(state, framework_id, roles)
    share_backoff(state, stream)
    resume_offers_to(state, framework_id, stream.suppressed, now_ms)
    effects += [
        ConfirmSubscription(stream.stream_id, framework_id),
        SendHeartbeat(stream.stream_id),
    ]
    effects += deliver_all(state, stream, now_ms)
    return effects + send_operation_updates(state, framework_id, now_ms)


def on_framework_disconnected(
    state: LeaderState, event: FrameworkDisconnected, now_ms: int
) -> list[LeaderEffect]:
    stream = state.frameworks.disconnect(event.stream_id)
    if stream is None or stream.framework_id not in state.registry.frameworks:
        return []
    state.allocator.remove_framework(stream.framework_id)
    if stream.framework_id not in state.frameworks.backoffs:
        state.allocator.filters.clear_framework(stream.framework_id)
    effects = [*abandon_updates(stream), *discard_offers_to(state, stream.framework_id, now_ms)]
    if stream.is_leaving:
        return effects  # Its removal is proposed already.
    return effects + _start_failover_timeout(
        state, stream.framework_id, stream.subscription, now_ms
    )


def _replace_former(state: LeaderState, stream: FrameworkStream, now_ms: int) -> list[LeaderEffect]:
    former = state.frameworks.subscribe(stream)
    if former is None:
        return []
    # The new instance does not know the offers that were made to the former one.
    effects = [*abandon_updates(former), *discard_offers_to(state, stream.framework_id, now_ms)]
    return [*effects, CloseFrameworkStream(former.stream_id, "Framework failed over")]


def _start_failover_timeout(
    state: LeaderState, framework_id: FrameworkId, subscription: int, now_ms: int
) -> list[LeaderEffect]:
    timeout_ms = state.registry.frameworks[framework_id].info.failover_timeout_ms
    if timeout_ms == 0:
        return [propose(state, RemoveFramework(framework_id, subscription), now_ms)]
    state.frameworks.removed_at_ms[framework_id] = now_ms + timeout_ms
    return [propose(state, MarkFrameworkDisconnected(framework_id, subscription), now_ms)]
