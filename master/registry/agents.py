"""Commands that register, trust, drain and remove agents, and mark them unreachable."""

from typing import ClassVar, Final

from msgspec.structs import replace

from trimast.master.registry.collections import keep_newest
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.pools import admit_machine
from trimast.master.registry.records import Absence, AgentCopy, AgentRecord, AgentState, Drain
from trimast.master.registry.state import RegistryState
from trimast.model.agent import NO_INCARNATION, AgentInfo, AgentTraits, BrokenGpu, Incarnation
from trimast.model.attributes import format_attributes
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resource_kind import plain
from trimast.model.resources import NOTHING, Resources

UNREACHABLE_MAX: Final = 10_000
REMOVED_MAX: Final = 10_000


class AdmitAgent(Command):
    """Registers an agent, or updates one that has reconnected or changed.

    Attributes:
        incarnation, is_stopping: From its hello. The rules of release 1.0 ignore them.
    """

    agent_id: AgentId
    info: AgentInfo
    incarnation: Incarnation = NO_INCARNATION
    is_stopping: bool = False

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
                last_port=known.last_port,
                broken_gpus=known.broken_gpus,
            )
        if state.has_rules_of_1_1:
            agent = self._with_incarnation(agent, known, commit.index)
            agent = _with_machine_name(state, agent)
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


def _has_lost_key(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether a removal is the reason why an agent has no identity."""
    if not (state.has_rules_of_1_2 and state.access.has_authority):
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

    SINCE: ClassVar[int] = 2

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

    SINCE: ClassVar[int] = 2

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
    """Stores the deadlines of absent agents, or with None that they have returned."""

    SINCE: ClassVar[int] = 2

    absences: tuple[tuple[AgentId, Absence | None], ...]

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        for agent_id, absence in self.absences:
            agent = state.agents.get(agent_id)
            if agent is not None:
                state.agents[agent_id] = replace(agent, absence=absence)
        return APPLIED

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
    """Starts or stops draining an agent.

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
        if agent.drain == self.drain:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.agent_id} is already in that state")
        state.agents[self.agent_id] = replace(
            agent, drain=self.drain, changed_at_ms=commit.at_ms, change_skew_ms=commit.skew_ms
        )
        return APPLIED

    def __str__(self) -> str:
        if self.drain is None:
            return f"activate agent {self.agent_id}"
        return f"drain agent {self.agent_id}"

    @property
    def since(self) -> int:
        if self.drain is not None and self.drain.grace_max_ms is not None:
            return 2
        return self.SINCE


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

    SINCE: ClassVar[int] = 2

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
        if agent is None:
            return refused(RefusalReason.AGENT_UNKNOWN, f"there is no agent {agent_id}")
        if agent.state is AgentState.ACTIVE:
            detail = f"{agent_id} is not unreachable yet: stop it first, and wait until it is"
            return refused(RefusalReason.INVALID, detail)
        if state.job_volumes_on(agent_id):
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
            del state.agents[agent_id]
            _record_removal(state, agent_id)
            for by_agent in (state.used, state.reserved, state.volumes):
                by_agent.pop(agent_id, None)
        # This comes last, because the access state has no undo log.
        if state.has_rules_of_1_2 and (IdentityKind.AGENT, agent_id) in state.access.identities:
            access = state.access.copy()
            access.remove_identity((IdentityKind.AGENT, agent_id))
            state.access = access
        return APPLIED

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
    used = state.used_on(agent_id)
    reserved = state.reserved.get(agent_id, NOTHING)
    if not resources.covers(plain(reserved)):
        detail = f"{reserved} is reserved, but the agent now has only {resources}"
        return refused(RefusalReason.NOT_ENOUGH_RESOURCES, detail)
    if not (resources - plain(reserved) + reserved).covers(used):
        detail = f"its tasks use {used}, but the agent now has only {resources}"
        return refused(RefusalReason.NOT_ENOUGH_RESOURCES, detail)
    return None


def _forget_oldest_unreachable(state: RegistryState) -> None:
    """Bound the number of agents that never return; those with tasks or reservations stay."""
    if len(state.agents) <= UNREACHABLE_MAX:
        return  # The usual case; the scan below is slow.
    idle = [
        agent_id
        for agent_id, agent in state.agents.items()
        if agent.state is AgentState.UNREACHABLE
        and not any(state.tasks_of_agent(agent_id))
        and agent_id not in state.reserved
        and agent_id not in state.volumes
    ]
    for agent_id in idle[: max(0, len(idle) - UNREACHABLE_MAX)]:
        del state.agents[agent_id]
        state.used.pop(agent_id, None)
        _record_removal(state, agent_id)


def _record_removal(state: RegistryState, agent_id: AgentId) -> None:
    """Remember an agent, which cannot name its cluster if it runs a release before 1.2."""
    if state.has_rules_of_1_2:
        state.removed_agents[agent_id] = None
        keep_newest(state.removed_agents, REMOVED_MAX)
