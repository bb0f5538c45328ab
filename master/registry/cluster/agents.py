"""Commands that register, trust, drain, remove and forget agents, and mark them unreachable.

The registry limits the resources and attributes of an agent with a certificate to those that it is
trusted with, so no other code has to check the agent's claims.
"""

from typing import Final

from msgspec.structs import replace

from trimast.master.registry.checkpoints.copies import count_only_on
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.cluster.pools import admit_machine
from trimast.master.registry.collections import keep_newest
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.job_commands.adoption import settle_deferred_kills
from trimast.master.registry.jobs.volumes import has_wanted_volumes
from trimast.master.registry.outcome import APPLIED, Applied, Outcome, refused
from trimast.master.registry.records import (
    Absence,
    AgentCopy,
    AgentRecord,
    AgentState,
    Drain,
    TaskRecord,
)
from trimast.master.registry.results.holders import count_results_only_on
from trimast.master.registry.state import RegistryState
from trimast.model.access import IdentityRecord
from trimast.model.addresses import address_in
from trimast.model.agent import NO_INCARNATION, AgentInfo, AgentTraits, BrokenGpu, Incarnation
from trimast.model.attributes import format_attributes
from trimast.model.identity import IdentityKind
from trimast.model.ids import JOBS, AgentId
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.releases import FeatureGate
from trimast.model.resource_kind import plain
from trimast.model.resources import NOTHING, Resources
from trimast.model.units import DAY_MS

UNREACHABLE_MAX: Final = 10_000
REMOVED_MAX: Final = 10_000
RETURN_WITHIN_MS: Final = 90 * DAY_MS
"""How long the key and the id of an agent outlast its record."""
DRAINED_RETENTION_MS: Final = 90 * DAY_MS
"""A drained or restricted machine may be in repair. Once it is forgotten, it would get any work."""
FORMER_HOSTS_MS: Final = 90 * DAY_MS
FORMER_HOSTS_MAX: Final = 200


class AdmitAgent(Command):
    """Registers an agent, or updates one that has reconnected or changed.

    Attributes:
        incarnation, is_stopping: From its hello.
        has_moved: Whether it claims a new IP address, and has connected from that address.
    """

    agent_id: AgentId
    info: AgentInfo
    incarnation: Incarnation = NO_INCARNATION
    is_stopping: bool = False
    has_moved: bool = False

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Admit the agent, limited to the traits that it is trusted with.

        An agent with a certificate is trusted with the traits of its first registration, unless an
        operator has set others.
        """
        known = state.agents.get(self.agent_id)
        identity = state.access.identities.get((IdentityKind.AGENT, self.agent_id))
        if identity is None and _has_lost_key(state, self.agent_id):
            # Its hello was authenticated before the removal was committed.
            detail = f"{self.agent_id} was removed: run `trimast join` with a new token"
            return refused(RefusalReason.NOT_ALLOWED, detail)
        info = self.info
        trusted = None
        if identity is not None:
            first_info = info if known is None else known.info
            trusted = (identity.trusted or AgentTraits()).completed(first_info.traits)
            if self.has_moved:
                identity, trusted = _move(identity, trusted, info.hostname, commit.clock_ms)
            info = info.within(trusted)
        refusal = validate_capacity(state, self.agent_id, info.resources)
        if refusal is not None:
            return refusal
        agent = AgentRecord(
            self.agent_id,
            info,
            AgentState.ACTIVE,
            admitted_at_ms=commit.at_ms,
            changed_at_ms=commit.at_ms,
            change_skew_ms=commit.skew_ms,
            claimed=None if info == self.info else self.info.traits,
        )
        if known is not None:
            agent = replace(
                agent,
                admitted_at_ms=known.admitted_at_ms,
                drain=known.drain,
                planned_drain=known.planned_drain,
                restriction=known.restriction,
                last_port=known.last_port,
                broken_gpus=known.broken_gpus,
                joined_ms=known.joined_ms,
                is_successor=known.is_successor,
            )
            # Its outage lasts until the end of its handshake, which may never come.
            agent = replace(agent, absence=known.absence, last_absence=known.last_absence)
        else:
            agent = replace(agent, joined_ms=commit.clock_ms)
        agent = self._with_incarnation(agent, known, commit.index)
        agent = _with_machine_name(state, agent)
        if state.removed_agents.pop(self.agent_id, None) is not None:
            # Jobs may still list results on it, and its former incarnation is not known.
            agent = replace(agent, is_audit_due=True)
        state.agents[self.agent_id] = agent
        admit_machine(state, self.agent_id, info, commit.clock_ms)
        # This comes last, because the access state has no undo log.
        if identity is not None and trusted is not None:
            state.access.trust(identity, trusted)
        return APPLIED

    def _with_incarnation(
        self, agent: AgentRecord, known: AgentRecord | None, index: int
    ) -> AgentRecord:
        agent = replace(agent, incarnation=self.incarnation, has_announced_stop=self.is_stopping)
        if known is None:
            return agent
        agent = replace(agent, copy=known.copy, machine_name=known.machine_name)
        if known.is_continued_by(self.incarnation, self.info):
            return replace(
                agent, incarnation_index=known.incarnation_index, is_audit_due=known.is_audit_due
            )
        return replace(agent, incarnation_index=index, is_audit_due=True)

    def __str__(self) -> str:
        return f"agent {self.agent_id} registers"


def _move(
    identity: IdentityRecord, trusted: AgentTraits, host: str, at_ms: int
) -> tuple[IdentityRecord, AgentTraits]:
    """Return the identity and the traits of an agent at a new address, or unchanged ones."""
    former_hosts = {
        former_host: left_ms
        for former_host, left_ms in identity.former_hosts
        if at_ms < left_ms + FORMER_HOSTS_MS
    }
    former_hosts[trusted.hostname] = at_ms
    # If further moves displaced the oldest host, a thief could hide a stolen key from a lockout.
    if address_in(trusted.hostname) is None or len(former_hosts) > FORMER_HOSTS_MAX:
        return identity, trusted
    moved = replace(identity, former_hosts=tuple(former_hosts.items()))
    return moved, replace(trusted, hostname=host)


def _has_lost_key(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether a removal is the reason why an agent has no identity."""
    if not state.access.has_authority:
        return False
    agent = state.agents.get(agent_id)
    if agent is None:
        return agent_id in state.removed_agents
    return agent.is_removed


def _with_machine_name(state: RegistryState, agent: AgentRecord) -> AgentRecord:
    """Adopt the claimed name. An agent with a certificate keeps its first, as it attracts work."""
    if agent.machine_name and (IdentityKind.AGENT, agent.agent_id) in state.access.identities:
        return agent
    return replace(agent, machine_name=agent.incarnation.machine_name)


class UpdateAgent(Command):
    """Records that an agent is stopping, or its incarnation if earlier rules have admitted it."""

    agent_id: AgentId
    info: AgentInfo
    incarnation: Incarnation
    is_stopping: bool

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        if agent is None or not agent.is_continued_by(self.incarnation, self.info):
            return refused(RefusalReason.AGENT_UNKNOWN, f"{self.agent_id} was replaced")
        agent = replace(agent, incarnation=self.incarnation, has_announced_stop=self.is_stopping)
        state.agents[self.agent_id] = _with_machine_name(state, agent)
        return APPLIED

    def __str__(self) -> str:
        if self.is_stopping:
            return f"agent {self.agent_id} is stopping"
        return f"record the incarnation of agent {self.agent_id}"


class RecordAgentCopy(Command):
    """Records the address of a refused copy of an agent, so that every master can show it."""

    agent_id: AgentId
    address: str

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        if agent is None:
            return refused(RefusalReason.AGENT_UNKNOWN, f"there is no agent {self.agent_id}")
        state.agents[self.agent_id] = replace(agent, copy=AgentCopy(self.address, commit.clock_ms))
        return APPLIED

    def __str__(self) -> str:
        return f"refuse a copy of agent {self.agent_id} at {self.address}"


class RecordAbsences(Command):
    """Stores the deadlines of absent agents, or with None that they have returned.

    The outcome has the tasks that a return has adopted, or whose kill it has made due.
    """

    absences: tuple[tuple[AgentId, Absence | None], ...]

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        settled: list[TaskRecord] = []
        for agent_id, absence in self.absences:
            agent = state.agents.get(agent_id)
            if agent is None:
                continue
            if agent.absence and absence is None:
                if state.follows(FeatureGate.MEASURE_RUNS):
                    agent = replace(agent, last_absence=(agent.absence.since_ms, state.clock_ms))
                settled += settle_deferred_kills(state, agent_id, commit.at_ms)
            state.agents[agent_id] = replace(agent, absence=absence)
        return Applied(tasks=tuple(settled))

    def __str__(self) -> str:
        return f"record the deadlines of {len(self.absences)} agents"


class TrustAgent(Command):
    """Sets the resources and attributes that an agent is trusted to claim."""

    agent_id: AgentId
    trusted: AgentTraits

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        identity = state.access.identities.get((IdentityKind.AGENT, self.agent_id))
        if identity is None:
            detail = (
                f"there is no agent {self.agent_id} with a certificate; other agents are "
                "always trusted"
            )
            return refused(RefusalReason.AGENT_UNKNOWN, detail)
        known = state.agents.get(self.agent_id)
        trusted = self.trusted
        if known is not None:
            trusted = trusted.completed(known.info.traits)
            claimed = known.claimed_info
            info = claimed.within(trusted)
            refusal = validate_capacity(state, self.agent_id, info.resources)
            if refusal is not None:
                return refusal
            if trusted == claimed.traits:
                known = replace(known, machine_name=known.incarnation.machine_name)
            state.agents[self.agent_id] = replace(
                known, info=info, claimed=None if info == claimed else claimed.traits
            )
        state.access.trust(identity, trusted)
        return APPLIED

    def __str__(self) -> str:
        traits = self.trusted
        what = " ".join(filter(None, (str(traits.resources), format_attributes(traits.attributes))))
        return f"trust agent {self.agent_id} with {what}"


class DrainAgent(Command):
    """Starts or stops draining an agent. Either replaces a planned drain.

    Attributes:
        drain: None makes the agent accept tasks again.
    """

    agent_id: AgentId
    drain: Drain | None

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        if agent is None:
            return refused(RefusalReason.AGENT_UNKNOWN, f"there is no agent {self.agent_id}")
        machine = state.pool_machines.get(self.agent_id)
        if machine is not None and machine.stage.is_leaving:
            return refused(RefusalReason.INVALID, f"pool {machine.pool} is releasing {machine.id}")
        if agent.drain == self.drain and agent.planned_drain is None:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.agent_id} is already in that state")
        state.agents[self.agent_id] = replace(
            agent,
            drain=self.drain,
            planned_drain=None,
            changed_at_ms=commit.at_ms,
            change_skew_ms=commit.skew_ms,
        )
        return APPLIED

    def __str__(self) -> str:
        if self.drain is None:
            return f"activate agent {self.agent_id}"
        return f"drain agent {self.agent_id}"


class RecordBrokenGpus(Command):
    """Records the GPUs that an agent reported as broken, so that every master can show them."""

    agent_id: AgentId
    gpus: tuple[BrokenGpu, ...]

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        if agent is None:
            return refused(RefusalReason.AGENT_UNKNOWN, f"there is no agent {self.agent_id}")
        if agent.broken_gpus == self.gpus:
            return refused(RefusalReason.NOTHING_TO_DO, "these GPUs are known to be broken")
        state.agents[self.agent_id] = replace(agent, broken_gpus=self.gpus)
        return APPLIED

    def __str__(self) -> str:
        numbers = ",".join(broken.gpu for broken in self.gpus)
        return f"broken GPUs of agent {self.agent_id}: {numbers or 'none'}"


class RecordAgentStall(Command):
    """Adds a stall to the event stream. It changes no state, since agents tell every new leader.

    Attributes:
        reason: Why the agent cannot start tasks, or "" if it has recovered.
    """

    agent_id: AgentId
    reason: str

    def apply(self, _state: RegistryState, _commit: Commit) -> Outcome:
        return APPLIED

    def __str__(self) -> str:
        if self.reason:
            return f"agent {self.agent_id} is stalled: {self.reason}"
        return f"agent {self.agent_id} has recovered from a stall"


class RemoveAgent(Command):
    """Permanently removes an unreachable agent.

    An agent that still has tasks is only marked as removed. The leader reports those tasks as
    terminated and then repeats this command.
    """

    agent_id: AgentId

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Remove the agent, its volumes and its key. If it joins again, it is a new agent."""
        agent_id = self.agent_id
        agent = state.agents.get(agent_id)
        has_key = (IdentityKind.AGENT, agent_id) in state.access.identities
        if agent is None and has_key and agent_id in state.removed_agents:
            self._revoke_key(state, commit)  # It was forgotten earlier.
            return APPLIED
        if agent is None:
            return refused(RefusalReason.AGENT_UNKNOWN, f"there is no agent {agent_id}")
        if agent.state is AgentState.ACTIVE:
            detail = f"{agent_id} is not unreachable yet: stop it first, and wait until it is"
            return refused(RefusalReason.INVALID, detail)
        if has_wanted_volumes(state, agent_id):
            detail = (
                f"{agent_id} has volumes of jobs; if their data is lost, first give it up: "
                f"trimast volume delete --agent {agent_id}"
            )
            return refused(RefusalReason.INVALID, detail)
        if state.number_holding_on(agent_id):
            if not agent.is_removed:
                state.agents[agent_id] = replace(
                    agent,
                    is_removed=True,
                    changed_at_ms=commit.at_ms,
                    change_skew_ms=commit.skew_ms,
                )
        else:
            delete_agent(state, agent_id)
        # This comes last, because the access state has no undo log.
        self._revoke_key(state, commit)
        return APPLIED

    def _revoke_key(self, state: RegistryState, commit: Commit) -> None:
        machine = (IdentityKind.AGENT, self.agent_id)
        has_key = machine in state.access.identities
        state.access = state.access.without_agent(self.agent_id)
        is_by_operator = bool(commit.by)  # Pools remove their machines too.
        if has_key and is_by_operator and state.follows(FeatureGate.RECORD_MACHINES):
            state.access.shut_machine_out(machine)

    def __str__(self) -> str:
        return f"remove agent {self.agent_id}"


class MarkAgentUnreachable(Command):
    """Marks an agent that did not reconnect in time. Its tasks are UNREACHABLE until it does."""

    agent_id: AgentId

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        if agent is None:
            return refused(RefusalReason.AGENT_UNKNOWN, self.agent_id)
        if agent.state is AgentState.UNREACHABLE:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.agent_id} is already unreachable")
        # Reinserted last: the agents that have been unreachable for longest are forgotten first.
        del state.agents[self.agent_id]
        state.agents[self.agent_id] = replace(
            agent,
            state=AgentState.UNREACHABLE,
            changed_at_ms=commit.at_ms,
            change_skew_ms=commit.skew_ms,
        )
        _forget_oldest_unreachable(state)
        return APPLIED

    def __str__(self) -> str:
        return f"agent {self.agent_id} is unreachable"


def validate_capacity(
    state: RegistryState, agent_id: AgentId, resources: Resources
) -> Refused | None:
    """Return a refusal if `resources` do not cover the agent's reservations and tasks."""
    used = state.taken_on(agent_id)
    reserved = state.reserved.get(agent_id, NOTHING)
    if not resources.covers(plain(reserved)):
        detail = f"{reserved} is reserved, but the agent now has only {resources}"
        return refused(RefusalReason.NOT_ENOUGH_RESOURCES, detail)
    if not (resources - plain(reserved) + reserved).covers(used):
        detail = f"its tasks use {used}, but the agent now has only {resources}"
        return refused(RefusalReason.NOT_ENOUGH_RESOURCES, detail)
    return None


def _forget_oldest_unreachable(state: RegistryState) -> None:
    """Bound the number of agents that never return; those with tasks, reservations or data stay."""
    if len(state.agents) <= UNREACHABLE_MAX:
        return  # The usual case; the scan below is slow.
    idle = [
        agent_id
        for agent_id, agent in state.agents.items()
        if agent.state is AgentState.UNREACHABLE
        and not any(state.tasks_of_agent(agent_id))
        and agent_id not in state.reserved
        and agent_id not in state.volumes
        and not is_agent_needed(state, agent_id)
    ]
    for agent_id in idle[: max(0, len(idle) - UNREACHABLE_MAX)]:
        delete_agent(state, agent_id)


def delete_agent(state: RegistryState, agent_id: AgentId) -> None:
    """Delete the record of an agent without running tasks, with its reservations and volumes."""
    del state.agents[agent_id]
    for volume in state.job_volumes_on(agent_id):  # These have been given up.
        state.drop_job_volume(volume)
    for by_agent in (state.used, state.reserved, state.volumes):
        by_agent.pop(agent_id, None)
    state.jobs.set_survivors(agent_id, ())
    # It may return without having learned the id of its cluster.
    state.removed_agents[agent_id] = state.clock_ms
    keep_newest(state.removed_agents, REMOVED_MAX)


class ReplaceAgent(Command):
    """Records the successor of an absent agent, or a change in whether its data is missed."""

    agent_id: AgentId
    successor_id: AgentId
    is_stranded: bool

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        if agent is None or agent.is_reachable:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.agent_id} is not absent")
        if agent.successor_id is None:
            successor = state.agents.get(self.successor_id)
            if successor is None or successor.is_successor:
                return refused(RefusalReason.NOTHING_TO_DO, f"{self.successor_id} is not new")
            state.agents[self.successor_id] = replace(successor, is_successor=True)
            agent = replace(agent, successor_id=self.successor_id)
        state.agents[self.agent_id] = replace(agent, is_stranded=self.is_stranded)
        return APPLIED

    def __str__(self) -> str:
        return f"agent {self.successor_id} replaces agent {self.agent_id}"


class ForgetAgent(Command):
    """Deletes the record of a dead agent, unless it has returned or become needed meanwhile.

    Its key stays, since the masters cannot tell a destroyed machine from one that is switched off.
    See docs/decisions/0143-nothing-grows-with-age.md.

    Attributes:
        retention_ms: The leader's `agent_retention_ms`.
    """

    agent_id: AgentId
    retention_ms: int

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        agent_id = self.agent_id
        agent = state.agents.get(agent_id)
        if agent is None or not is_dead(agent, self.retention_ms, commit.clock_ms):
            return refused(RefusalReason.NOTHING_TO_DO, f"{agent_id} is not a dead agent")
        if state.number_holding_on(agent_id) or is_agent_needed(state, agent_id):
            return refused(RefusalReason.NOTHING_TO_DO, f"{agent_id} is still needed")
        delete_agent(state, agent_id)
        return APPLIED

    def __str__(self) -> str:
        return f"forget agent {self.agent_id}"


class ExpireAgent(Command):
    """Deletes the key and the id of an agent that has had no record for `RETURN_WITHIN_MS`."""

    agent_id: AgentId

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        if not is_expired(state, self.agent_id, commit.clock_ms):
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.agent_id} may still return")
        state.removed_agents.pop(self.agent_id, None)
        # These come last, because they have no undo log.
        state.access = state.access.without_agent(self.agent_id)
        state.identity = replace(state.identity, has_expired_agents=True)
        return APPLIED

    def __str__(self) -> str:
        return f"expire the key of agent {self.agent_id}"


def is_dead(agent: AgentRecord, retention_ms: int, at_ms: ClusterMs) -> bool:
    """Return whether an agent has been unreachable or stopped for the whole retention period."""
    if agent.is_reachable or agent.is_removed:
        return False
    if agent.drain is not None or agent.restriction is not None:
        retention_ms = max(retention_ms, DRAINED_RETENTION_MS)
    return at_ms >= agent.changed_clock_ms + retention_ms


def is_agent_needed(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether only an operator, or its pool, may give up an agent."""
    if state.restore.is_held or agent_id in state.pool_machines:
        return True
    if any(not volume.is_doomed for volume in state.volumes.get(agent_id, ())):
        return True
    # An instance that has not been replaced by now must never be, as with `at_most_once`.
    instances = (task for task in state.tasks_of_agent(agent_id) if task.framework_id == JOBS)
    if any(state.is_awaited(task) for task in instances):
        return True
    if count_only_on(state, agent_id):  # Those of a finished job are needed for its retry.
        return True
    jobs = state.jobs
    for name in count_results_only_on(state, agent_id):
        is_unfinished = name in jobs.records and name not in jobs.finished
        if is_unfinished or name in jobs.readers:
            return True
    return False


def is_expired(state: RegistryState, agent_id: AgentId, at_ms: ClusterMs) -> bool:
    """Return whether an agent has not registered for too long since its enrollment or deletion."""
    if agent_id in state.agents or state.restore.is_held:
        return False
    times_ms: list[int] = []
    if agent_id in state.removed_agents:
        times_ms.append(state.removed_agents[agent_id])
    if identity := state.access.identities.get((IdentityKind.AGENT, agent_id)):
        times_ms.append(identity.enrolled_at_ms)
    return bool(times_ms) and at_ms >= max(times_ms) + RETURN_WITHIN_MS
