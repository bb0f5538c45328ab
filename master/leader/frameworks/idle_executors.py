"""Keeps the resources of an executor that has lost its last task out of new offers, for a while.

An offer lists the executors that have tasks, and a framework plans no resources for these. If the
last task finishes meanwhile, the next launch needs the executor's resources again. So they are not
offered while an offer from before is open, or while a launch that counts on them is undecided.
The ledger counts them as free, so they delay no job.
"""

from trimast.master.leader.frameworks.state import Accept, Frameworks, IdleExecutor
from trimast.master.registry.collections import drop_key
from trimast.master.registry.records import AgentExecutorKey, TaskRecord, executor_key
from trimast.model.ids import AgentId
from trimast.model.resources import Resources, total_of
from trimast.model.task import ExecutorKind


def note_finished_task(state: Frameworks, task: TaskRecord) -> None:
    """Remember the task's custom executor if the task was its last one."""
    key = task.executor_key
    executor = task.info.executor
    if key is None or executor is None or executor.kind is not ExecutorKind.CUSTOM:
        return
    if key in state.registry.tasks_of_executor:
        return
    offers = state.ledger.offers_of(task.agent_id)
    offer_ids = tuple(offer.offer_id for offer in offers if offer.framework_id == task.framework_id)
    idle = IdleExecutor(executor.resources, offer_ids)
    if _is_expected(state, key, idle):
        state.idle_executors.setdefault(task.agent_id, {})[key] = idle


def forget_unexpected(state: Frameworks) -> None:
    """Forget the executors that no launch can count on, on the agents that are to be offered."""
    for agent_id in state.idle_executors.keys() & state.allocator.candidates.keys():
        for key, idle in list(state.idle_executors[agent_id].items()):
            if not _is_expected(state, key, idle):
                forget_executor(state, key)


def sum_withheld(state: Frameworks, agent_id: AgentId) -> Resources:
    return total_of(idle.resources for idle in state.idle_executors[agent_id].values())


def add_withheld(state: Frameworks, accept: Accept, key: AgentExecutorKey) -> None:
    """Add the resources of an idle executor to those of the offers, unless a job has taken them."""
    if _has_pending_launch(state, key):
        return  # That launch is about to be repeated with them.
    idle = state.idle_executors[key.agent_id][key]
    if state.ledger.accounts[key.agent_id].free.covers(accept.left + idle.resources):
        accept.left += idle.resources
        forget_executor(state, key)


def is_idle(state: Frameworks, key: AgentExecutorKey) -> bool:
    return key in state.idle_executors.get(key.agent_id, ())


def forget_executor(state: Frameworks, key: AgentExecutorKey) -> None:
    drop_key(state.idle_executors, key.agent_id, key)


def _is_expected(state: Frameworks, key: AgentExecutorKey, idle: IdleExecutor) -> bool:
    """Return whether a launch may count on the executor."""
    has_offer = any(offer_id in state.ledger.open_offers for offer_id in idle.offer_ids)
    return has_offer or _has_pending_launch(state, key)


def _has_pending_launch(state: Frameworks, key: AgentExecutorKey) -> bool:
    launches = state.launching.values()
    return any(executor_key(launch.framework_id, launch.tasks[0]) == key for launch in launches)
