"""Registers agents and reconciles their tasks with the registry.

An agent connects with a digest of its tasks. A known agent sends its inventory only if the registry
has another digest.

A task starts at most once for each committed launch. A launch is resent only to the incarnation
that was current at its commit, whose journal recognizes a duplicate. A reboot or a copied disk
begins a new incarnation, which gets no earlier launch.
"""

from msgspec.structs import replace

from trimast.master.leader.agents.access_rules import send_access_rules
from trimast.master.leader.agents.changes import apply_agent_event
from trimast.master.leader.agents.drain import resend_kills
from trimast.master.leader.agents.missing_tasks import report_task_gone
from trimast.master.leader.agents.restore_hold import must_postpone_loss, publish_survivors
from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import CloseAgentLink, LeaderEffect, SendOrder, propose
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.frameworks.accept_steps import send_volumes
from trimast.master.leader.frameworks.offers import withdraw_offers_of_agent
from trimast.master.leader.jobs.time_limits import send_time_limits
from trimast.master.leader.jobs.volumes import adopt_volumes
from trimast.master.leader.liveness.events import (
    AdmissionCommitted,
    ConditionRaised,
    HelloReceived,
    InventoryRequested,
    LinkClosed,
    TasksSynced,
)
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.liveness.states import (
    Condition,
    Connection,
    Rejection,
    conditions_from_hello,
)
from trimast.master.leader.liveness.traffic import ResultAudit
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.ranges import recall_unstarted
from trimast.master.leader.scheduler.run_orders import run_task
from trimast.master.registry.cluster.agents import AdmitAgent, TrustAgent, validate_capacity
from trimast.master.registry.cluster.pools import claimed_id
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import AgentRecord, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.addresses import address_in
from trimast.model.agent import HeldTask, inventory_digest
from trimast.model.agent_link import (
    AgentRejected,
    Hello,
    Inventory,
    KillTask,
    LinkId,
    RunTask,
    Welcome,
)
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, MasterId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.task_lifecycle import TERMINAL_STATES, TaskState


def on_agent_connected(state: AgentSessions, event: Hello, now_ms: int) -> list[LeaderEffect]:
    if event.epoch_seen > state.epoch:
        reason = (
            f"the agent has seen epoch {event.epoch_seen}, but this master leads epoch "
            f"{state.epoch}: another master leads now"
        )
        return [SendOrder(event.link_id, AgentRejected(reason))]
    requested = None if event.agent_id else claimed_id(event.info)
    if requested is not None and requested in state.agents.link_of:
        reason = f"another agent is connected as {requested}: a hook has started it twice"
        return [SendOrder(event.link_id, AgentRejected(reason))]
    agent_id = event.agent_id or requested or state.new_agent_id()
    link = AgentLink.from_hello(event, agent_id, now_ms)
    record = state.registry.agents.get(agent_id)
    former = state.agents.link_of.get(agent_id)
    has_recorded_outage = record is not None and record.absence is not None
    received = HelloReceived(link, conditions_from_hello(event), has_recorded_outage)
    effects = apply_agent_event(state, agent_id, received, now_ms)
    state.traffic.schedule_ping(link, now_ms + state.settings.agent_ping_ms)
    if former is not None:
        link.displaced_ms = now_ms
        effects.append(CloseAgentLink(former.link_id, f"{agent_id} has reconnected"))
    return effects + _admit(state, link, record, now_ms)


def _admit(
    state: AgentSessions, link: AgentLink, record: AgentRecord | None, now_ms: int
) -> list[LeaderEffect]:
    """Welcome an agent, or first commit what the registry does not know about it."""
    registry = state.registry
    agent_id = link.agent_id
    info = link.info
    is_unreachable = state.is_marked_unreachable(agent_id)
    is_stopping = Condition.STOPPING in state.agents.status(agent_id).conditions
    effects: list[LeaderEffect] = []
    if record is not None:
        is_current = record.is_continued_by(link.incarnation, info)
        if is_current and is_unreachable and agent_id in state.agents.stalled:
            return welcome(state, link, now_ms)  # It stays unreachable until it recovers.
        # The registry already describes this agent, as is usual after a failover.
        is_unchanged = record.claimed_info == info and record.has_announced_stop == is_stopping
        if is_current and is_unchanged and not is_unreachable:
            return welcome(state, link, now_ms)
        # Tasks that have died with the machine hold its former size until it has reported them.
        has_dead_tasks = not is_current or registry.has_inherited_tasks(agent_id)
        if has_dead_tasks and validate_capacity(registry, agent_id, info.resources) is not None:
            effects += apply_agent_event(state, agent_id, ConditionRaised(Condition.SHRUNK), now_ms)
            info = replace(info, resources=record.claimed_info.resources)
    admission = AdmitAgent(
        agent_id, info, link.incarnation, is_stopping, _has_moved(state.registry, link)
    )
    return [*effects, propose(state, admission, now_ms, link.link_id)]


def _has_moved(registry: RegistryState, link: AgentLink) -> bool:
    """Return whether an agent claims a new address, and its connection proves that it is there."""
    identity = registry.access.identities.get((IdentityKind.AGENT, link.agent_id))
    if identity is None or identity.trusted is None:
        return False
    claimed = link.info.hostname
    return claimed != identity.trusted.hostname and address_in(claimed) == link.ip_address


def on_agent_admitted(
    state: AgentSessions, command: AdmitAgent, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(LinkId(event.correlation_id))
    if isinstance(event.outcome, Refused):
        if link is None:
            return []
        return _reject(state, link, event.outcome, now_ms)
    agent_id = command.agent_id
    effects = _fit_account(state, agent_id)
    effects += apply_agent_event(state, agent_id, AdmissionCommitted(), now_ms)
    if link is not None:
        return effects + welcome(state, link, now_ms)
    # The agent has disconnected in the meantime, and may have reconnected.
    successor = state.agents.link_of.get(agent_id)
    is_admitting = state.agents.status(agent_id).connection is Connection.ADMITTING
    if successor is not None and not is_admitting:
        # It was welcomed by the record that this command has replaced.
        effects += apply_agent_event(state, agent_id, LinkClosed(), now_ms)
        effects.append(CloseAgentLink(successor.link_id, "its registration has changed"))
    return effects


def _reject(
    state: AgentSessions, link: AgentLink, refusal: Refused, now_ms: int
) -> list[LeaderEffect]:
    agent_id = link.agent_id
    if refusal.reason is RefusalReason.OVERLOADED:  # This says nothing about the agent.
        effects = apply_agent_event(state, agent_id, LinkClosed(), now_ms)
        return [*effects, CloseAgentLink(link.link_id, refusal.detail)]
    closed = LinkClosed(rejection=Rejection(refusal.reason, refusal.detail))
    effects = apply_agent_event(state, agent_id, closed, now_ms)
    return [*effects, SendOrder(link.link_id, AgentRejected(f"{agent_id}: {refusal.detail}"))]


def on_agent_trusted(
    state: AgentSessions, command: TrustAgent, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    """Make the agent reconnect, so that frameworks and its log see the change.

    Its tasks keep running.
    """
    agent_id = command.agent_id
    if isinstance(outcome, Refused) or agent_id not in state.registry.agents:
        return []
    effects = _fit_account(state, agent_id)
    link = state.agents.link_of.get(agent_id)
    if link is None:
        return effects
    reason = "an operator has changed what it is trusted with"
    effects += apply_agent_event(state, agent_id, LinkClosed(), now_ms)
    return [*effects, CloseAgentLink(link.link_id, reason)]


def on_inventory_received(
    state: AgentSessions, event: Inventory, now_ms: int
) -> list[LeaderEffect]:
    """Reconcile the agent's tasks with the registry.

    Missing tasks are resent or reported as gone, and surplus tasks are killed. The hold after a
    restore postpones both.
    """
    link = state.agents.links.get(event.link_id)
    if link is None or state.agents.status(link.agent_id).connection is not Connection.SYNCING:
        return []
    link.last_message_ms = now_ms
    held = dict.fromkeys(event.tasks)  # Unlike a set, it has a deterministic order.
    effects: list[LeaderEffect] = []
    tasks = _expected_tasks(state.registry, link.agent_id)
    for task in tasks:
        expected = _held_task(task)
        if expected in held:
            del held[expected]
        elif task.state is TaskState.STAGING and not state.registry.is_inherited(task):
            # The launch is committed, but its order may have been lost with a link or a leader.
            # Only this incarnation can have received it, and its journal starts a launch once.
            effects.append(run_task(state.jobs, link.link_id, task))
        elif must_postpone_loss(state.registry, task):
            link.missing_tasks[task.key] = task.fence
        else:
            effects.append(report_task_gone(state, task, now_ms))
    for extra in held:
        key = TaskKey(extra.framework_id, extra.task_id)
        if _has_terminated(state.registry, extra):
            continue
        if state.registry.restore.is_held:
            link.unknown_tasks[key] = extra.fence
        else:
            effects.append(SendOrder(link.link_id, KillTask(*key, grace_ms=None)))
    for service in event.services:
        if TaskKey(JOBS, service.task_id) in link.unknown_tasks:
            link.unknown_services[service.task_id] = service
    if _is_overdue(state, link.agent_id):
        return effects + _restart_registration(state, link, now_ms)
    effects += apply_agent_event(state, link.agent_id, TasksSynced(), now_ms)
    return effects + _activate(state, link, tasks, now_ms)


def welcome(state: AgentSessions, link: AgentLink, now_ms: int) -> list[LeaderEffect]:
    """Accept an agent's hello, send the orders that have waited for it, and compare the tasks."""
    tasks = _expected_tasks(state.registry, link.agent_id)
    held_orders = state.traffic.held_orders.pop(link.link_id, [])
    sent_tasks = set(map(_held_task, tasks))
    for order in held_orders:
        if isinstance(order, RunTask):
            sent_tasks.discard(HeldTask(order.framework_id, order.task.task_id, order.fence))
    expected = inventory_digest(sent_tasks)
    # A new agent sends its inventory once its id is on disk. Until then it could crash and return
    # with another id, and tasks that were sent to it would be lost.
    differs = link.is_new or link.digest != expected
    if not differs and _is_overdue(state, link.agent_id):
        return _restart_registration(state, link, now_ms)
    effects: list[LeaderEffect] = [
        SendOrder(
            link.link_id,
            Welcome(
                agent_id=link.agent_id,
                master_id=state.registry.leader_id or MasterId(""),
                link_timeout_ms=state.settings.agent_timeout_ms,
                send_inventory=differs,
                ping_ms=max(state.settings.agent_ping_ms, link.ping_at_ms - now_ms),
                distrusted=state.registry.agents[link.agent_id].distrusted,
                cluster_uuid=state.registry.identity.uuid,
            ),
        )
    ]
    progress = InventoryRequested() if differs else TasksSynced()
    effects += apply_agent_event(state, link.agent_id, progress, now_ms)
    effects += send_access_rules(state, link.link_id)
    effects += send_volumes(state, link.agent_id)  # Sent before any task that may use them.
    effects += adopt_volumes(state, link, now_ms)
    effects += [SendOrder(link.link_id, order) for order in held_orders]
    if differs:
        return effects  # `on_inventory_received` activates the agent.
    return effects + _activate(state, link, tasks, now_ms)


def _is_overdue(state: LeaderContext, agent_id: AgentId) -> bool:
    """Return whether the agent was marked during its handshake. A stalled one stays marked."""
    is_registering = agent_id in state.agents.outages and agent_id not in state.agents.stalled
    return is_registering and state.is_marked_unreachable(agent_id)


def _restart_registration(state: AgentSessions, link: AgentLink, now_ms: int) -> list[LeaderEffect]:
    """Make an overdue agent reconnect, since only another admission makes it reachable."""
    effects = apply_agent_event(state, link.agent_id, LinkClosed(), now_ms)
    return [*effects, CloseAgentLink(link.link_id, "it became unreachable while it registered")]


def _activate(
    state: LeaderContext, link: AgentLink, tasks: list[TaskRecord], now_ms: int
) -> list[LeaderEffect]:
    """Send what has waited for the end of the handshake."""
    record = state.registry.agents[link.agent_id]
    effects = resend_kills(state, link, tasks)
    effects += recall_unstarted(state.agents, (task for task in tasks if task.behind is not None))
    effects += send_time_limits(state, tasks)
    effects += publish_survivors(state, link.link_id, now_ms)
    if record.is_audit_due and link.incarnation.id:
        state.traffic.audits[link.agent_id] = ResultAudit(link.link_id)
        state.schedule_by(PeriodicTask.AUDIT_RESULTS, now_ms, now_ms)
    return effects


def _fit_account(state: AgentSessions, agent_id: AgentId) -> list[LeaderEffect]:
    account = state.ledger.accounts.get(agent_id)
    total = state.registry.total_on(agent_id)
    if account is None:
        state.ledger.add_agent(agent_id, total)
        return []
    if account.total == total:
        return []
    effects = withdraw_offers_of_agent(state.frameworks, agent_id)
    state.ledger.set_total(agent_id, total)
    return effects


def _expected_tasks(registry: RegistryState, agent_id: AgentId) -> list[TaskRecord]:
    """Return the tasks that the agent should have."""
    return [t for t in registry.tasks_of_agent(agent_id) if t.state not in TERMINAL_STATES]


def _held_task(task: TaskRecord) -> HeldTask:
    return HeldTask(task.framework_id, task.info.task_id, task.fence)


def _has_terminated(registry: RegistryState, held: HeldTask) -> bool:
    """Return whether the registry knows that the task has terminated and needs no kill."""
    key = TaskKey(held.framework_id, held.task_id)
    task = registry.tasks.get(key)
    if task is None or task.fence != held.fence:
        task = registry.completed_tasks.get((key, held.fence))
    if task is None:
        return False
    # The masters report these states for a removed agent, on which the task may still run.
    is_presumed = task.state in (TaskState.GONE_BY_OPERATOR, TaskState.LOST)
    return task.state.is_terminal and not is_presumed
