"""Requests machines from pools, calls their hooks, and releases machines that are idle or lost.

A round measures the demand, requests what is missing, and then examines every machine. The registry
says which hook is due, so a new leader calls it again with the same id and the same token.
"""

import hashlib
from collections import Counter
from typing import Final

from trimast.master.leader.agents.drain import follow_drain
from trimast.master.leader.agents.loss import dismiss_agent
from trimast.master.leader.agents.lost_instances import has_waited_enough
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, RunHook, propose
from trimast.master.leader.events import HookFinished
from trimast.master.leader.failure_memory import Scope
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.pools.demand import measure_demand
from trimast.master.leader.pools.state import Demand, Pools, UnstoredResults
from trimast.master.leader.results.manifests import is_needed_for_manifest
from trimast.master.leader.scheduler.memory.agent_index import AgentRules, Capacity
from trimast.master.registry.checkpoints.copies import count_only_on, list_only_on
from trimast.master.registry.cluster.agent_lifecycle import AgentPhase
from trimast.master.registry.cluster.agents import RemoveAgent
from trimast.master.registry.cluster.pools import (
    MoveMachine,
    RequestMachines,
    has_data,
    has_own_tasks,
    is_in_use,
)
from trimast.master.registry.jobs.checkpoint_table import Holders
from trimast.master.registry.jobs.volumes import has_wanted_volumes
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.pool_records import PoolMachine, PoolRecord, Stage
from trimast.master.registry.records import AgentRecord
from trimast.master.registry.results.holders import has_other_holder, list_groups_on
from trimast.master.registry.results.needs import keeps_machine
from trimast.master.registry.state import RegistryState
from trimast.model.backoff import exponential_delay_ms
from trimast.model.ids import AgentId, JobName
from trimast.model.join_token import SECRET_BYTES
from trimast.model.refusal import Refused
from trimast.model.units import duration_text

ROUND_MS: Final = 250
PAUSE_MAX_MS: Final = 10_000
COST_MAX: Final = 500
"""The work of one event loop iteration, in units of about 0.01 ms."""
REQUESTED_MAX: Final = 100
HOOKS_MAX: Final = 8
"""The most hooks of one pool that run at a time."""
SETTLE_MS: Final = 10_000
"""How long a new leader waits for missing agents before it concludes that machines are needed."""
EVACUATION_MS: Final = 900_000
"""How long a machine stays to pass on the checkpoints of jobs that no longer keep it."""
RESULTS_AGAIN_MS: Final = 5_000
RELEASE_AGAIN_MS: Final = 2_000
RELEASE_AGAIN_MAX_MS: Final = 300_000


def scale_pools(state: Pools, now_ms: int) -> list[LeaderEffect]:
    """Continue the current round for a bounded time."""
    registry = state.registry
    if not registry.pools:
        return []  # `SetPool` schedules this again.
    state.now_ms = now_ms
    if state.began_ms is None:
        state.began_ms = now_ms
    effects: list[LeaderEffect] = []
    if state.steps is None and not state.unexamined:
        state.round_began_ms = now_ms
    is_demand_known = state.jobs.inheritance.is_complete
    if is_demand_known and not (registry.restore.is_held or state.requesting):
        if state.unexamined:
            effects = _examine_some(state, now_ms)
        else:
            effects = _measure(state, now_ms)
    if state.steps is not None or state.unexamined:
        state.reschedule(PeriodicTask.SCALE_POOLS, now_ms, is_more=True)
    else:  # A long queue must not keep the leader busy with rounds.
        pause_ms = min(max(ROUND_MS, now_ms - state.round_began_ms), PAUSE_MAX_MS)
        state.schedule_by(PeriodicTask.SCALE_POOLS, now_ms + pause_ms, now_ms)
    return effects


def _measure(state: Pools, now_ms: int) -> list[LeaderEffect]:
    machines = state.registry.pool_machines
    if state.steps is None:
        state.next_demand = Demand()
        state.steps = measure_demand(state, state.next_demand)
    spent = 0
    for cost in state.steps:
        spent += cost
        if spent >= COST_MAX:
            return []
    state.steps = None
    state.demand = state.next_demand
    state.unexamined = list(machines)
    stages = Counter((machine.pool, machine.stage) for machine in machines.values())
    effects: list[LeaderEffect] = []
    for name, pool in state.registry.pools.items():
        pending = stages[name, Stage.REQUESTED] + stages[name, Stage.BOOTING]
        serving = state.serving[name] = pending + stages[name, Stage.ACTIVE]
        spare = pool.info.max - serving - stages[name, Stage.DRAINING]
        spare -= stages[name, Stage.RELEASING]
        if pool.failures:  # One machine at a time finds out whether the pool works again.
            spare = min(spare, 1 - pending)
        effects += _request(state, pool, spare, now_ms)
    return effects


def _is_settling(state: Pools, now_ms: int) -> bool:
    return now_ms < (state.began_ms or 0) + SETTLE_MS


def _request(state: Pools, pool: PoolRecord, spare: int, now_ms: int) -> list[LeaderEffect]:
    name = pool.info.name
    clock_ms = state.clock_ms(now_ms)
    needed = state.demand.new[name]
    if state.agents.awaited and _is_settling(state, now_ms):
        needed = 0  # The agents that have yet to reconnect may have enough room.
    count = min(max(needed, pool.info.min - state.serving[name]), spare, REQUESTED_MAX)
    if count <= 0 or clock_ms < pool.retry_at_ms:
        return []
    wall_s = state.wall_ms(now_ms) // 1000
    machines = []
    for _ in range(count):
        state.requested += 1
        # The time tells apart the machines of clusters that share a provider.
        machine_id = AgentId(f"{name}-{wall_s:x}-{state.epoch}-{state.requested}")
        secret = _derive_secret(state, machine_id)
        machines.append((machine_id, secret and hashlib.sha256(secret).digest()))
    reason = "below the minimum"
    if needed:
        reason = f"job {state.demand.first_job[name]} waits"
    state.requesting.add(name)
    return [propose(state, RequestMachines(name, tuple(machines), reason), now_ms)]


def _derive_secret(state: LeaderContext, machine_id: AgentId) -> bytes:
    """Return the secret of a machine's join token, which every master can compute again."""
    key = state.settings.token_key()
    if not key:
        return b""
    data = machine_id.encode()
    return hashlib.blake2b(data, key=key, person=b"pool token", digest_size=SECRET_BYTES).digest()


def _examine_some(state: Pools, now_ms: int) -> list[LeaderEffect]:
    spent = 0
    effects: list[LeaderEffect] = []
    while state.unexamined and spent < COST_MAX:
        machine_id = state.unexamined.pop()
        cached = state.unstored.get(machine_id)
        found = _examine(state, machine_id, now_ms)
        spent += 2 + 25 * len(found)
        if found or state.unstored.get(machine_id) is not cached:
            spent += len(state.registry.jobs.attempts.unstored) // 20
        effects += found
    return effects


def _examine(state: Pools, machine_id: AgentId, now_ms: int) -> list[LeaderEffect]:
    """Take the next step in the life of a machine, if one is due."""
    machine = state.registry.pool_machines.get(machine_id)
    if machine is None or machine_id in state.moving or state.registry.restore.is_held:
        return []
    if state.failures.find(Scope("pool", machine.pool), machine_id):
        return []  # Its hook would run again and again, since the result cannot be recorded.
    if machine_id in state.hooks.get(machine.pool, ()):
        return []
    pool = state.registry.pools[machine.pool]
    age_ms = state.clock_ms(now_ms) - machine.changed_at_ms
    match machine.stage:
        case Stage.REQUESTED if machine.requested_at_ms < pool.failed_at_ms:
            return _move(state, machine, Stage.RELEASING, "the pool is backing off", now_ms)
        case Stage.REQUESTED | Stage.BOOTING if state.serving[machine.pool] > pool.info.max:
            return _move(state, machine, Stage.RELEASING, "above the maximum", now_ms)
        case Stage.REQUESTED:
            return _run_hook(state, machine, "create")
        case Stage.BOOTING:
            if age_ms >= pool.info.boot_timeout_ms and not _is_settling(state, now_ms):
                reason = f"no agent registered within {duration_text(pool.info.boot_timeout_ms)}"
                return _move(state, machine, Stage.RELEASING, reason, now_ms, is_failure=True)
            idle_ms = _measure_idle_ms(state, machine, now_ms)
            is_unwanted = idle_ms is not None and idle_ms >= max(pool.info.idle_ms, 1)
            if is_unwanted and state.serving[machine.pool] > pool.info.min:
                return _move(state, machine, Stage.RELEASING, "no longer needed", now_ms)
            return []
        case Stage.ACTIVE | Stage.DRAINING:
            return _examine_agent(state, pool, machine, now_ms)
        case Stage.RELEASING:
            _, due_ms = state.retries.get(machine_id, (0, 0))
            if now_ms < due_ms:
                return []
            return _run_hook(state, machine, "delete")
        # In the remaining cases the machine has been released.
        case _ if (agent := state.registry.agents.get(machine_id)) is not None:
            if agent.is_reachable:
                return dismiss_agent(state.sessions, machine_id, "its pool has released it", now_ms)
            if agent.is_removed:
                return []
            return [propose(state, RemoveAgent(machine_id), now_ms)]
        case _ if machine.has_registered:
            return _move(state, machine, Stage.FORGOTTEN, "", now_ms)
        case _:  # A `create` that was interrupted may have taken effect after the first `delete`.
            if age_ms < pool.info.boot_timeout_ms:
                return []
            return _run_hook(state, machine, "delete")


def _examine_agent(
    state: Pools, pool: PoolRecord, machine: PoolMachine, now_ms: int
) -> list[LeaderEffect]:
    info = pool.info
    agent = state.registry.agents.get(machine.id)
    if agent is None:
        return _move(state, machine, Stage.RELEASING, "its agent was removed", now_ms)
    if reason := _explain_early_release(state, agent, now_ms):
        return _move(state, machine, Stage.RELEASING, reason, now_ms)
    if not agent.is_reachable:
        if has_wanted_volumes(state.registry, machine.id):
            return []  # Its disk may be intact, and only a user gives data up.
        jobs = _find_losses(state, machine.id, now_ms)
        # It may only be partitioned, so it gets as much time to return as it had to arrive.
        is_overdue = state.clock_ms(now_ms) - agent.changed_clock_ms >= info.boot_timeout_ms
        is_awaited = not is_overdue or _is_settling(state, now_ms)
        if is_awaited and (jobs or is_in_use(state.registry, machine.id)):
            return []
        reason = f"its agent is unreachable{_describe_loss(jobs)}"
        return _move(state, machine, Stage.RELEASING, reason, now_ms)
    if (link := state.agents.active_link(machine.id)) is None:
        return []
    state.abilities[info.name] = Capacity(
        total=link.info.resources,
        can_bridge=link.can_bridge,
        can_be_node=link.can_be_node,
        volume_roots=link.volume_roots,
        rules=AgentRules(served_users=link.served_users),
    )
    serving = state.serving[info.name]
    idle_ms = _measure_idle_ms(state, machine, now_ms)
    is_idle = idle_ms is not None and idle_ms >= info.idle_ms
    if machine.stage is Stage.ACTIVE and agent.drain is None:
        if serving > info.max:
            return _move(state, machine, Stage.DRAINING, "above the maximum", now_ms)
        if not is_idle or serving <= info.min or _keeps_results(state, machine, now_ms):
            return []
        reason = f"idle for {duration_text(info.idle_ms)}"
        return _move(state, machine, Stage.DRAINING, reason, now_ms)
    if machine.stage is Stage.DRAINING and agent.drain is None:
        state.idle_since_ms.pop(machine.id, None)
        return _move(state, machine, Stage.ACTIVE, "an operator has activated it", now_ms)
    if machine.stage is Stage.ACTIVE and not is_idle:
        return []  # An operator has drained it.
    is_needed = _is_used(state.registry, machine.id) or _keeps_results(state, machine, now_ms)
    is_wanted = machine.id in state.demand.wanted or serving < info.min
    if machine.stage is Stage.DRAINING and serving < info.max and (is_needed or is_wanted):
        return _move(state, machine, Stage.ACTIVE, "it is needed again", now_ms)
    if is_needed or is_in_use(state.registry, machine.id):
        return []
    if _keeps_checkpoints(state, machine, now_ms):
        return []
    reason = f"drained and idle{_describe_loss(_find_losses(state, machine.id, now_ms))}"
    # A launch may be committed before this command, so the registry checks for tasks again.
    return _move(state, machine, Stage.RELEASING, reason, now_ms, if_idle=True)


def _explain_early_release(state: Pools, agent: AgentRecord, now_ms: int) -> str | None:
    """Return why an absent machine is not worth its place in the pool any longer, or None."""
    registry = state.registry
    agent_id = agent.agent_id
    if agent_id in state.agents.link_of or has_data(registry, agent_id):
        return None
    if agent.phase is AgentPhase.STOPPED:
        jobs = _find_losses(state, agent_id, now_ms)
        # It may only be rebooting, so its results keep it unless work waits.
        waiting = state.jobs.waiting
        if jobs and not (waiting.since_ms or waiting.unschedulable):
            return None
        return f"its agent has stopped{_describe_loss(jobs)}"
    is_given_up = (
        has_waited_enough(state.sessions, agent_id) and registry.number_holding_on(agent_id) > 0
    )
    if is_given_up and agent.absence is not None and not _find_losses(state, agent_id, now_ms):
        return "its agent is unreachable"
    return None


def _measure_idle_ms(state: Pools, machine: PoolMachine, now_ms: int) -> int | None:
    """Return for how long a machine has been neither used nor wanted, or None if it is."""
    is_wanted = machine.id in state.demand.wanted and machine.stage is not Stage.DRAINING
    if is_wanted or _is_used(state.registry, machine.id):
        note_use(state, machine.id)
        return None
    return now_ms - state.idle_since_ms.setdefault(machine.id, now_ms)


def _is_used(registry: RegistryState, agent_id: AgentId) -> bool:
    """Return whether a machine has work. A service on every agent does not keep it."""
    return has_data(registry, agent_id) or has_own_tasks(registry, agent_id)


def note_use(state: Pools, agent_id: AgentId) -> None:
    """Restart the idle time of an agent. A short task may begin and end between two rounds."""
    state.idle_since_ms.pop(agent_id, None)
    state.unstored.pop(agent_id, None)


def _find_results(state: Pools, machine_id: AgentId, now_ms: int) -> list[str]:
    """Return the jobs with results that depend on this machine. Only a nonempty list is reused."""
    cached = state.unstored.get(machine_id)
    if cached is not None and cached.jobs and now_ms < cached.expires_ms:
        return cached.jobs
    groups = (group for group, _count in list_groups_on(state.registry, machine_id))
    kept = (group for group in groups if _is_keeper(state.registry, group.holders, machine_id))
    jobs: list[str] = list(dict.fromkeys(group.job for group in kept))
    state.unstored[machine_id] = UnstoredResults(jobs, now_ms + RESULTS_AGAIN_MS)
    return jobs


def _is_keeper(registry: RegistryState, holders: Holders, machine_id: AgentId) -> bool:
    """Return whether a machine stays for results. Of several in pools, the first by id does."""
    pool_machines = registry.pool_machines
    lasting = tuple(other for other in holders if other not in pool_machines or other < machine_id)
    return not has_other_holder(registry, lasting, machine_id)


def _keeps_results(state: Pools, machine: PoolMachine, now_ms: int) -> bool:
    """Return whether results that only this machine has are needed, or await their manifest."""
    if is_needed_for_manifest(state, machine.id, now_ms):
        return True
    names = reversed(_find_results(state, machine.id, now_ms))
    return any(
        keeps_machine(state.registry, job, machine, state.clock_ms(now_ms))
        for name in names
        if (job := state.registry.jobs.find(JobName(name))) is not None
    )


def _keeps_checkpoints(state: Pools, machine: PoolMachine, now_ms: int) -> bool:
    """Return whether a drained machine has checkpoints that must first be copied elsewhere."""
    registry = state.registry
    clock_ms = state.clock_ms(now_ms)
    has_time = clock_ms < machine.changed_at_ms + EVACUATION_MS
    for group in list_only_on(registry, machine.id):
        if has_time and state.transfers.has_target(group):
            return True
        if keeps_machine(registry, registry.jobs.records[group.job], machine, clock_ms):
            return True
    return False


def _find_losses(state: Pools, machine_id: AgentId, now_ms: int) -> list[str]:
    """Return the jobs that would lose results or checkpoints with this machine."""
    with_results = _find_results(state, machine_id, now_ms)
    return list(dict.fromkeys([*with_results, *count_only_on(state.registry, machine_id)]))


def _describe_loss(jobs: list[str]) -> str:
    if not jobs:
        return ""
    return f"; results of these jobs are lost: {list_jobs(jobs)}"


def list_jobs(jobs: list[str]) -> str:
    """Return the first few names, and the number of the others."""
    names = ", ".join(jobs[:3])
    if len(jobs) > 3:
        return f"{names} and {len(jobs) - 3} more"
    return names


def _move(
    state: Pools,
    machine: PoolMachine,
    stage: Stage,
    reason: str,
    now_ms: int,
    *,
    is_failure: bool = False,
    if_idle: bool = False,
) -> list[LeaderEffect]:
    state.moving.add(machine.id)
    # Count the move before it is committed, so that the rest of the round keeps to the bounds.
    if _is_serving(machine.stage):
        state.serving[machine.pool] -= 1
    if _is_serving(stage):
        state.serving[machine.pool] += 1
    command = MoveMachine(
        machine_id=machine.id,
        before=machine.stage,
        stage=stage,
        reason=reason,
        is_failure=is_failure,
        if_idle=if_idle,
    )
    return [propose(state, command, now_ms)]


def _is_serving(stage: Stage) -> bool:
    return stage.is_pending or stage is Stage.ACTIVE


def _run_hook(state: Pools, machine: PoolMachine, action: str) -> list[LeaderEffect]:
    running = state.hooks.setdefault(machine.pool, set())
    if len(running) >= HOOKS_MAX:
        return []
    running.add(machine.id)
    secret = b""
    if action == "create" and machine.token:
        secret = _derive_secret(state, machine.id)
    return [RunHook(action, machine, state.registry.pools[machine.pool].info, secret)]


def on_hook_finished(state: Pools, event: HookFinished, now_ms: int) -> list[LeaderEffect]:
    name = event.machine.id
    state.hooks[event.machine.pool].discard(name)
    machine = state.registry.pool_machines.get(name)
    if machine is None or machine.stage is not event.machine.stage:
        return []  # Its agent has registered in the meantime.
    if event.error:
        if machine.stage.is_leaving:
            failures, _ = state.retries.get(name, (0, 0))
            wait_ms = exponential_delay_ms(
                failures, first_ms=RELEASE_AGAIN_MS, max_ms=RELEASE_AGAIN_MAX_MS
            )
            state.retries[name] = failures + 1, now_ms + wait_ms
        return _move(state, machine, Stage.RELEASING, event.error, now_ms, is_failure=True)
    state.retries.pop(name, None)
    following = {Stage.REQUESTED: Stage.BOOTING, Stage.RELEASING: Stage.RELEASED}
    return _move(state, machine, following.get(machine.stage, Stage.FORGOTTEN), "", now_ms)


def on_machines_requested(
    state: Pools, command: RequestMachines, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    state.requesting.discard(command.pool)
    if isinstance(outcome, Refused):
        return []
    state.demand.wanted.update(name for name, _ in command.machines)
    return [effect for name, _ in command.machines for effect in _examine(state, name, now_ms)]


def on_machine_moved(
    state: Pools, command: MoveMachine, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    name = command.machine_id
    state.moving.discard(name)
    if isinstance(outcome, Refused):
        return []
    if command.stage is Stage.FORGOTTEN:
        note_use(state, name)
    if name not in state.registry.agents:
        return []
    return follow_drain(state.sessions, name, now_ms)
