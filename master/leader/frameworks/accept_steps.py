"""Executes the launches and operations of an ACCEPT call in order.

The log decides each operation before the next step is examined, so a task can use resources that
were reserved, or a volume that was created, in the step before it. Launches do not wait for each
other, but large numbers of them are proposed in batches. If the leader fails in between, the
remaining steps are lost, as if they had never arrived.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, LogOperation, Propose, SendOrder, propose
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.frameworks.decline import add_filter
from trimast.master.leader.frameworks.launch_proposals import (
    Launch,
    ids_of,
    propose_launch,
    reject_task,
)
from trimast.master.leader.frameworks.operation_feedback import (
    report_failed_operation,
    send_operation_update,
)
from trimast.master.leader.frameworks.principals import fill_in_principal
from trimast.master.leader.frameworks.state import Accept, Frameworks
from trimast.master.leader.liveness.states import Connection
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.presence import FrameworkStream
from trimast.master.leader.requests import respond_to_request
from trimast.master.leader.steps import InvalidOperation, Step
from trimast.master.registry.frameworks.reservations import (
    ConvertResources,
    RemoveDestroyedVolumes,
    validate_operation_id,
    validate_volumes,
)
from trimast.master.registry.frameworks.volume_access import validate_destruction
from trimast.master.registry.jobs.volumes import volumes_to_reconcile
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import KeepVolumes, VolumesDestroyed
from trimast.model.ids import AgentId, FrameworkId, TaskKey
from trimast.model.operation import Operation, OperationKind, validate_operation
from trimast.model.refusal import Refused
from trimast.model.resource_kind import kind_of, kinds_in, names_in
from trimast.model.resources import NOTHING, Resources, milli_text
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

STEPS_MAX: Final = 100
"""The tasks and operations of one batch. The rest follow when its last launch is decided."""


def run_steps(state: Frameworks, accept: Accept, now_ms: int) -> list[LeaderEffect]:
    """Execute the steps in order, until one of them has to wait for the log.

    The remaining resources of the offers are free when this is called. During a wait they are
    promised, so that they are not offered to other frameworks.
    """
    effects: list[LeaderEffect] = []
    agent_id = accept.agent_id
    framework_id = accept.framework_id
    stream = state.subscribed(accept.stream_id)
    done = 0
    while accept.steps and stream is not None:
        if _reuses_acknowledged_id(state, framework_id, accept.steps[0]):
            _pause(state, accept, effects, now_ms)
            return effects
        step = fill_in_principal(state.registry, accept, accept.steps.popleft())
        is_killed = _forget(state, framework_id, step)
        if isinstance(step, InvalidOperation):
            effects.append(LogOperation(framework_id, agent_id, step.kind, "", step.error))
            effects += report_failed_operation(state, framework_id, agent_id, step, step.error)
        elif isinstance(step, Operation):
            error = _validate_step(state, accept, step)
            if error is None:
                command = ConvertResources(framework_id, agent_id, step)
                accept.deciding = step
                return [*effects, propose(state, command, now_ms, _wait(state, accept))]
            effects.append(_log_operation(ConvertResources(framework_id, agent_id, step), error))
            effects += report_failed_operation(state, framework_id, agent_id, step, error)
        elif is_killed:
            reason = StatusReason.TASK_KILLED_DURING_LAUNCH
            message = "Killed before it was launched"
            effects += [
                reject_task(
                    state,
                    stream,
                    task_id,
                    TaskState.KILLED,
                    message=message,
                    now_ms=now_ms,
                    agent_id=agent_id,
                    reason=reason,
                )
                for task_id in ids_of(step)
            ]
        elif not _is_agent_usable(state, accept):
            effects += _drop(state, stream, agent_id, step, now_ms)
        else:
            effects += propose_launch(state, stream, accept, step, now_ms)
        if isinstance(step, Operation | InvalidOperation):
            done += 1
        else:
            done += max(1, len(ids_of(step)))
        if done >= STEPS_MAX and accept.steps:
            _pause(state, accept, effects, now_ms)
            return effects
    if accept.request and _wait_for_last(state, accept, effects):
        return effects
    return effects + _finish(state, accept, now_ms)


def _reuses_acknowledged_id(state: Frameworks, framework_id: FrameworkId, step: Step) -> bool:
    """Return whether a launch names a task that the framework is done with, but the log is not."""
    if not state.acknowledged or isinstance(step, Operation | InvalidOperation):
        return False
    return any(TaskKey(framework_id, task_id) in state.acknowledged for task_id in ids_of(step))


def _pause(state: Frameworks, accept: Accept, effects: list[LeaderEffect], now_ms: int) -> None:
    """Continue after the last proposal, or without one in a later event loop iteration."""
    if not _wait_for_last(state, accept, effects):
        state.paused_accepts.append(_wait(state, accept))
        state.schedule_by(PeriodicTask.RESUME_ACCEPTS, now_ms, now_ms)


def _wait_for_last(state: Frameworks, accept: Accept, effects: list[LeaderEffect]) -> bool:
    """Wait for the last proposal, which the log decides last. Return False if there is none."""
    for place in reversed(range(len(effects))):
        last = effects[place]
        if isinstance(last, Propose):
            effects[place] = replace(last, correlation_id=_wait(state, accept))
            return True
    return False


def resume_paused(state: Frameworks, now_ms: int) -> list[LeaderEffect]:
    """Continue one ACCEPT whose last batch of steps has proposed nothing."""
    if not state.paused_accepts:
        return []
    state.schedule_by(PeriodicTask.RESUME_ACCEPTS, now_ms, now_ms)
    return resume_steps(state, state.paused_accepts.popleft(), now_ms)


def resume_steps(state: Frameworks, correlation_id: int, now_ms: int) -> list[LeaderEffect]:
    """Continue after the log has decided the step that was waited for."""
    accept = state.accepts.pop(correlation_id)
    state.ledger.cancel_promise(accept.agent_id, accept.holder, accept.left)
    return run_steps(state, accept, now_ms)


def _wait(state: Frameworks, accept: Accept) -> int:
    state.ledger.promise(accept.agent_id, accept.holder, accept.left)
    _record_waiting(state, accept)
    return state.wait_for_decision(accept)


def _finish(state: Frameworks, accept: Accept, now_ms: int) -> list[LeaderEffect]:
    effects: list[LeaderEffect] = []
    agent_id = accept.agent_id
    framework_id = accept.framework_id
    for step in accept.steps:  # Left over if the framework has disconnected.
        _forget(state, framework_id, step)
        if isinstance(step, Operation | InvalidOperation):
            effects += report_failed_operation(
                state, framework_id, agent_id, step, "Framework failed over"
            )
    stream = state.subscribed(accept.stream_id)
    if stream is not None and accept.closed_offer is None:
        add_filter(
            state,
            stream,
            accept.holder,
            agent_id,
            accept.left,
            refuse_ms=accept.refuse_ms,
            now_ms=now_ms,
        )
    state.offer_soon((agent_id,), now_ms)
    return effects + respond_to_request(accept.request)


def _record_waiting(state: Frameworks, accept: Accept) -> None:
    """Record the waiting tasks, so that reconciliation does not report their undecided state."""
    if not accept.is_recorded:
        accept.is_recorded = True
        for step in accept.steps:
            if not isinstance(step, Operation | InvalidOperation):
                keys = (TaskKey(accept.framework_id, task_id) for task_id in ids_of(step))
                state.accepted.update(dict.fromkeys(keys, False))


def _forget(state: Frameworks, framework_id: FrameworkId, step: Step) -> bool:
    """Stop tracking a waiting step, and return whether one of its tasks should be killed."""
    if not state.accepted or isinstance(step, Operation | InvalidOperation):
        return False
    # A list, because `any` would stop a generator before all tasks are removed.
    killed = [state.accepted.pop(TaskKey(framework_id, task_id), False) for task_id in ids_of(step)]
    return any(killed)


def _drop(
    state: LeaderContext, stream: FrameworkStream, agent_id: AgentId, step: Launch, now_ms: int
) -> list[LeaderEffect]:
    reason = StatusReason.AGENT_DISCONNECTED
    message = "Agent disconnected"
    return [
        reject_task(
            state,
            stream,
            task_id,
            TaskState.DROPPED,
            message=message,
            now_ms=now_ms,
            agent_id=agent_id,
            reason=reason,
        )
        for task_id in ids_of(step)
    ]


def on_conversion_decided(
    state: Frameworks, command: ConvertResources, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    accept = state.accepts[event.correlation_id]
    accept.deciding = None
    outcome = event.outcome
    operation = command.operation
    if isinstance(outcome, Refused):
        owner = (command.framework_id, command.agent_id)
        feedback = report_failed_operation(state, *owner, operation, outcome.detail)
        return [
            _log_operation(command, outcome.detail),
            *feedback,
            *resume_steps(state, event.correlation_id, now_ms),
        ]
    state.ledger.convert(command.agent_id, operation.consumed, operation.converted)
    accept.left = accept.left - operation.consumed + operation.converted
    effects: list[LeaderEffect] = [_log_operation(command, "")]
    if operation.kind in {OperationKind.CREATE, OperationKind.DESTROY}:
        effects += send_volumes(state, command.agent_id)
    if operation.operation_id is not None:
        record = state.registry.operation(command.framework_id, operation.operation_id)
        assert record is not None
        effects += send_operation_update(state, record, now_ms)
    return effects + resume_steps(state, event.correlation_id, now_ms)


def on_volumes_destroyed(
    state: LeaderContext, event: VolumesDestroyed, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    records = state.registry.volumes.get(link.agent_id, ())
    doomed = {record.volume for record in records if record.is_doomed}
    deleted = tuple(volume for volume in event.volumes if volume in doomed)
    if not deleted:
        return []
    return [propose(state, RemoveDestroyedVolumes(link.agent_id, deleted), now_ms)]


def _validate_step(state: Frameworks, accept: Accept, operation: Operation) -> str | None:
    framework = state.registry.frameworks[accept.framework_id].info
    if not _is_agent_usable(state, accept):
        return "Agent disconnected"
    error = validate_operation(operation) or validate_operation_id(
        state.registry, accept.framework_id, operation.operation_id
    )
    if error is not None:
        return error
    stream = state.subscribed(accept.stream_id)
    if stream is not None and operation.kind in {OperationKind.RESERVE, OperationKind.CREATE}:
        error = validate_reservation_kinds(state.registry, stream, accept.agent_id, operation)
        if error is not None:
            return error
    if operation.kind is OperationKind.RESERVE:
        for kind in kinds_in(operation.resources):
            if kind.role != accept.role:
                return f"it reserves for {kind.role!r}, but the offer was for {accept.role!r}"
            if kind.principal != framework.principal:
                return (
                    f"its principal is {kind.principal!r}, but the framework's is"
                    f" {framework.principal!r}"
                )
        if stream is not None:
            error = validate_reservation_share(state, stream, operation)
            if error is not None:
                return error
    if operation.kind is OperationKind.DESTROY:
        volumes = operation.resources
        error = validate_destruction(state.registry, framework.principal, accept.agent_id, volumes)
        if error is not None:
            return error
    if not accept.left.covers(operation.consumed):
        return f"it needs {operation.consumed}, but only {accept.left} of the offers is left"
    total = state.registry.total_on(accept.agent_id)
    return validate_volumes(operation, accept.left, total)


def can_launch_on(state: LeaderContext, agent_id: AgentId) -> bool:
    """Return whether tasks may be launched on this agent.

    The agent need not be connected: committed launches are sent when it reconnects.
    """
    agent = state.registry.agents.get(agent_id)
    is_active = agent is not None and agent.is_reachable
    is_being_marked = state.agents.status(agent_id).is_being_marked
    return is_active and agent_id in state.ledger.accounts and not is_being_marked


def _is_agent_usable(state: LeaderContext, accept: Accept) -> bool:
    """Return whether the agent accepts launches and still has the remaining resources."""
    agent_id = accept.agent_id
    if not can_launch_on(state, agent_id):
        return False
    return state.ledger.accounts[agent_id].free.covers(accept.left)


def _log_operation(command: ConvertResources, error: str) -> LogOperation:
    operation = command.operation
    return LogOperation(
        command.framework_id,
        command.agent_id,
        operation.kind.name,
        str(operation.resources),
        error,
    )


# Reservation limits per user. They are needed because reservations outlive their frameworks and are
# offered to nobody else.

KINDS_MAX: Final = 200
"""The most distinct reservations and volumes of one user on one agent.

Each one, however small, slows down every change to the agent's resources.
"""
KIND_CHARS_MAX: Final = 10_000


def validate_reservation_kinds(
    registry: RegistryState, stream: FrameworkStream, agent_id: AgentId, operation: Operation
) -> str | None:
    """Return an error if this RESERVE or CREATE exceeds the limits on kinds, or None."""
    user = stream.user
    names = list(names_in(operation.resources))
    if not registry.access.is_limited(user, is_enrolled=stream.is_enrolled):
        return None
    if max(map(len, names)) > KIND_CHARS_MAX:
        return f"its role, labels and path have more than {KIND_CHARS_MAX} characters"
    reserved = names_in(registry.reserved.get(agent_id, NOTHING))
    number = sum(1 for name in reserved if kind_of(name).principal == user)
    if number + len(names) <= KINDS_MAX:
        return None
    return (
        f"{user} has {number} different reservations and volumes on {agent_id}, and {KINDS_MAX}"
        " are allowed"
    )


def validate_reservation_share(
    state: Frameworks, stream: FrameworkStream, operation: Operation
) -> str | None:
    """Return an error if this RESERVE exceeds the user's share of the cluster, or None."""
    user = stream.user
    percent = state.settings.user_reserved_percent_max
    is_limited = state.registry.access.is_limited(user, is_enrolled=stream.is_enrolled)
    if percent >= 100 or not is_limited:
        return None
    # Uncommitted reservations count too, since a client can send many at once.
    deciding = [accept.deciding for accept in state.accepts.values() if accept.deciding is not None]
    pending = [step.resources for step in deciding if step.kind is OperationKind.RESERVE]
    held = _reserved_by(user, [*state.registry.reserved.values(), *pending])
    cluster_total = Counter[str]()
    for agent in state.registry.agents.values():
        for name, milli in _amounts(agent.info.resources):
            cluster_total[name] += milli
    for name, milli in _reserved_by(user, [operation.resources]).items():
        limit = cluster_total[name] * percent // 100
        if held[name] + milli > limit:
            return (
                f"{user} has reserved {milli_text(held[name])} {name} on all agents, and"
                f" the limit is {milli_text(limit)}, so it cannot reserve {milli_text(milli)} more"
            )
    return None


def _reserved_by(user: str, reserved: Iterable[Resources]) -> Counter[str]:
    sums = Counter[str]()
    for resources in reserved:
        for text, milli in _amounts(resources):
            kind = kind_of(text)
            if kind.principal == user:
                sums[kind.name] += milli
    return sums


def _amounts(resources: Resources) -> Iterator[tuple[str, int]]:
    """Yield the amount of each kind in thousandths. Each port or set item counts as one."""
    yield from resources.scalars
    for name, spans in resources.ranges:
        yield name, 1000 * sum(last - first + 1 for first, last in spans)
    for name, items in resources.sets:
        yield name, 1000 * len(items)


def send_volumes(state: LeaderContext, agent_id: AgentId) -> list[LeaderEffect]:
    """Tell an agent what to create and destroy. One that is not welcomed yet is told then."""
    link = state.agents.link_of.get(agent_id)
    records = volumes_to_reconcile(state.registry, agent_id)
    if link is None or not records:
        return []
    if state.agents.status(agent_id).connection is Connection.ADMITTING:
        return []
    return [SendOrder(link.link_id, KeepVolumes(records))]
