"""Commands that configure pools, request machines, and move them from stage to stage."""

import re
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.access.auth import invalid, nothing
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.jobs.volumes import has_wanted_volumes
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.master.registry.pool_records import (
    MACHINE_ATTRIBUTE,
    PAUSED_AFTER_FAILURES,
    POOL_ATTRIBUTE,
    PoolInfo,
    PoolMachine,
    PoolRecord,
    Stage,
    find_attribute,
)
from trimast.master.registry.records import Drain
from trimast.master.registry.state import RegistryState
from trimast.model.access import TokenRecord
from trimast.model.agent import AgentInfo
from trimast.model.attributes import format_attributes
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId

POOLS_MAX: Final = 50
BACKOFF_FIRST_MS: Final = 5_000
PAUSE_MS: Final = 600_000
TOKEN_MARGIN_MS: Final = 3_600_000
"""A token outlasts the boot timeout by this much, because its hook may have to wait."""

_NEXT: Final[Mapping[Stage, tuple[Stage, ...]]] = {
    Stage.REQUESTED: (Stage.BOOTING, Stage.RELEASING),
    Stage.BOOTING: (Stage.RELEASING,),
    Stage.ACTIVE: (Stage.DRAINING, Stage.RELEASING),
    Stage.DRAINING: (Stage.ACTIVE, Stage.RELEASING),
    Stage.RELEASING: (Stage.RELEASING, Stage.RELEASED),
    Stage.RELEASED: (Stage.RELEASING, Stage.FORGOTTEN),
}
"""The transitions of `MoveMachine`. A machine first becomes active through `AdmitAgent`."""


class SetPool(Command):
    """Creates or changes a pool, and ends its backoff."""

    info: PoolInfo

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        if self.info.name not in state.pools and len(state.pools) >= POOLS_MAX:
            return invalid(f"the limit of {POOLS_MAX} pools has been reached: remove one")
        state.pools[self.info.name] = PoolRecord(self.info)
        return APPLIED

    def __str__(self) -> str:
        info = self.info
        return f"set pool {info.name}: {info.min} to {info.max} machines from hook {info.hook}"


class RemovePool(Command):
    """Removes a pool that has no machines."""

    name: str

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        if self.name not in state.pools:
            return nothing(f"there is no pool {self.name}")
        machines = [
            machine for machine in state.pool_machines.values() if machine.pool == self.name
        ]
        if any(
            machine.stage is not Stage.RELEASED or machine.id in state.agents
            for machine in machines
        ):
            return invalid(
                f"pool {self.name} still has machines; release them first: "
                f"trimast pool set {self.name} --min 0 --max 0"
            )
        for machine in machines:
            del state.pool_machines[machine.id]
        del state.pools[self.name]
        return APPLIED

    def __str__(self) -> str:
        return f"remove pool {self.name}"


class RequestMachines(Command):
    """Requests machines. The leader calls the hook only after this is committed.

    Attributes:
        machines: The id of each machine, and the digest of its join token or b"".
    """

    pool: str
    machines: tuple[tuple[AgentId, bytes], ...]
    reason: str

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        pool = state.pools.get(self.pool)
        known = state.pool_machines
        at_ms = commit.clock_ms
        if pool is None or any(name in known or name in state.agents for name, _ in self.machines):
            return invalid("the pool was removed, or an id is taken")
        count = sum(
            1
            for machine in known.values()
            if machine.pool == self.pool and machine.stage is not Stage.RELEASED
        )
        if count + len(self.machines) > pool.info.max:
            return invalid(f"pool {self.pool} allows only {pool.info.max} machines")
        # The access state has no undo log, so a changed copy replaces it at the end.
        access = state.access.copy()
        ends_at_ms = at_ms + pool.info.boot_timeout_ms + pool.info.hook_timeout_ms + TOKEN_MARGIN_MS
        for name, token in self.machines:
            shape = pool.info.shape_of(name)
            known[name] = PoolMachine(
                name, self.pool, shape, at_ms, at_ms, token=token, reason=self.reason
            )
            if token:
                record = TokenRecord(
                    digest=token,
                    kind=IdentityKind.AGENT,
                    name=name,
                    uses=1,
                    ends_at_ms=ends_at_ms,
                    trusted=shape,
                )
                access.tokens[token] = record
        state.access = access
        return APPLIED

    def __str__(self) -> str:
        return f"request {', '.join(name for name, _ in self.machines)} from pool {self.pool}"


class MoveMachine(Command):
    """Moves a machine to its next stage, unless it has left the stage `before`.

    Attributes:
        is_failure: Whether the pool backs off.
        if_idle: Refuse unless the agent is drained and has no tasks.
    """

    machine_id: AgentId
    before: Stage
    stage: Stage
    reason: str = ""
    is_failure: bool = False
    if_idle: bool = False

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        name = self.machine_id
        stage = self.stage
        machine = state.pool_machines.get(name)
        agent = state.agents.get(name)
        if machine is None or machine.stage is not self.before or stage not in _NEXT[self.before]:
            return nothing(f"{name} is not {self.before}")
        if self.if_idle and (agent is None or agent.drain is None or is_in_use(state, name)):
            return nothing(f"{name} is not idle")
        if stage is Stage.RELEASING and has_wanted_volumes(state, name):
            return nothing(f"{name} has volumes of jobs")
        if self.is_failure:
            _record_failure(state, machine, self.reason, commit.clock_ms)
        if stage is Stage.FORGOTTEN:
            del state.pool_machines[name]
            return APPLIED
        state.pool_machines[name] = replace(
            machine, stage=stage, reason=self.reason, changed_at_ms=commit.clock_ms
        )
        if agent is not None:
            drain: Drain | None = None
            if stage is not Stage.ACTIVE:
                drain = agent.drain or Drain(None)
            state.agents[name] = replace(agent, drain=drain)
        if stage.is_leaving and machine.token:
            access = state.access.copy()
            access.tokens.pop(machine.token, None)
            if stage is Stage.RELEASED and (IdentityKind.AGENT, name) in access.identities:
                access.remove_identity((IdentityKind.AGENT, name))
                access.version += 1
            state.access = access
        return APPLIED

    def __str__(self) -> str:
        return f"machine {self.machine_id} is {self.stage}"


def is_in_use(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether an agent has tasks, reservations or volumes."""
    return has_data(state, agent_id) or state.number_holding_on(agent_id) > 0


def has_own_tasks(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether an agent has tasks besides those of the services that run on every agent."""
    others = state.number_holding_on(agent_id)
    for name, count in state.jobs.census.tasks_on.get(agent_id, {}).items():
        job = state.jobs.records.get(name)
        if job is None or not job.info.policy.is_on_every_agent:
            return True
        others -= count
    return others > 0


def has_data(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether an agent has reservations or volumes."""
    return agent_id in state.reserved or bool(state.volumes.get(agent_id))


def admit_machine(state: RegistryState, agent_id: AgentId, info: AgentInfo, at_ms: int) -> None:
    """Activate the machine of an agent that was just admitted, if it belongs to a pool."""
    machine = state.pool_machines.get(agent_id) or _adopt(state, agent_id, info, at_ms)
    if machine is None or not (machine.stage.is_pending or machine.stage.is_leaving):
        return
    machine = replace(machine, has_registered=True, changed_at_ms=at_ms)
    shape = machine.shape
    stage = Stage.RELEASING
    reason = "its agent registered after its release"
    if machine.stage.is_pending:
        pool = state.pools[machine.pool]
        has_attributes = set(shape.attributes) <= set(info.attributes)
        if has_attributes and info.resources.covers(shape.resources.amounts):
            stage = Stage.ACTIVE
            reason = ""
            # Only a request that is not older than the last failure ends the backoff.
            if machine.requested_at_ms >= pool.failed_at_ms:
                state.pools[machine.pool] = PoolRecord(pool.info)
        else:  # More of these would be requested for the same instances, again and again.
            reason = (
                f"its agent has {info.resources.amounts} {format_attributes(info.attributes)}, "
                f"but the pool promises {shape.resources.amounts} "
                f"{format_attributes(shape.attributes)}"
            )
            _record_failure(state, machine, reason, at_ms)
    state.pool_machines[agent_id] = replace(machine, stage=stage, reason=reason)
    if stage is Stage.RELEASING:
        state.agents[agent_id] = replace(state.agents[agent_id], drain=Drain(None))


def _adopt(
    state: RegistryState, agent_id: AgentId, info: AgentInfo, at_ms: int
) -> PoolMachine | None:
    """Return a record for a machine that was forgotten, or is newer than a restored backup.

    With certificates such a machine cannot connect, so the claim would be false.
    """
    pool = find_attribute(info.attributes, POOL_ATTRIBUTE)
    if state.access.has_authority or pool not in state.pools or claimed_id(info) != agent_id:
        return None
    return PoolMachine(agent_id, pool, info.traits, 0, at_ms)


def claimed_id(info: AgentInfo) -> AgentId | None:
    """Return the id of the request that an agent says it was started for, if any."""
    name = find_attribute(info.attributes, MACHINE_ATTRIBUTE)
    if not re.fullmatch(r"[a-z][a-z0-9-]{0,62}", name):
        return None
    return AgentId(name)


def _record_failure(state: RegistryState, machine: PoolMachine, error: str, at_ms: int) -> None:
    pool = state.pools[machine.pool]
    # Machines that were requested together count as one failure.
    is_known = machine.stage.is_pending and machine.requested_at_ms < pool.failed_at_ms
    if is_known or at_ms < pool.retry_at_ms:
        return
    failures = pool.failures + 1
    if failures >= PAUSED_AFTER_FAILURES:
        wait_ms = PAUSE_MS
    else:
        wait_ms = BACKOFF_FIRST_MS << pool.failures
    error = f"{machine.id}: {error}"
    state.pools[machine.pool] = PoolRecord(
        pool.info,
        failures,
        error,
        failed_at_ms=at_ms,
        retry_at_ms=at_ms + wait_ms,
        failed_machine=machine.id,
    )
