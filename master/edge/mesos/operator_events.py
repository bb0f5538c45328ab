"""Converts cluster events to events of the operator API."""

from typing import assert_never

from master.edge.mesos.operator_codec import (
    agent_to_proto,
    framework_info_of,
    framework_to_proto,
    task_to_proto,
)
from master.leader.state import LeaderState
from master.presence.agents import LinkStage
from master.views.cluster_events import (
    AgentAdded,
    AgentRemoved,
    ClusterEvent,
    FrameworkAdded,
    FrameworkRemoved,
    FrameworkUpdated,
    TaskAdded,
    TaskUpdated,
)
from master.views.executors_of import executors_of
from master.views.registry_view import JOBS_FRAMEWORK
from master.views.role_shares import shares_of_offers, shares_of_tasks
from protos.mesos.v1.master import master_pb2
from trimast.edge.mesos.listed import listed_status
from trimast.edge.wire.status_codec import task_state_to_proto
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.job import JOBS

_Event = master_pb2.Event


def event_of(leader: LeaderState, cluster_event: ClusterEvent) -> _Event | None:
    """Convert an event, or return None if its subject no longer exists."""
    match cluster_event:
        case TaskAdded():
            event = _Event(type=_Event.TASK_ADDED)
            agent = leader.registry.agents.get(cluster_event.task.agent_id)
            role = cluster_event.task.role
            event.task_added.task.CopyFrom(task_to_proto(cluster_event.task, agent, role))
        case TaskUpdated():
            event = _Event(type=_Event.TASK_UPDATED)
            update = cluster_event.update
            event.task_updated.framework_id.value = update.framework_id
            event.task_updated.status.CopyFrom(listed_status(update))
            event.task_updated.state = task_state_to_proto(update.state)
        case AgentAdded():
            return _agent_added(leader, cluster_event.agent_id)
        case AgentRemoved():
            event = _Event(type=_Event.AGENT_REMOVED)
            event.agent_removed.agent_id.value = cluster_event.agent_id
        case FrameworkAdded() | FrameworkUpdated():
            return _framework_event(leader, cluster_event)
        case FrameworkRemoved():
            framework_id = cluster_event.framework_id
            of_jobs = JOBS_FRAMEWORK if framework_id == JOBS else None
            record = leader.registry.completed_frameworks.get(framework_id, of_jobs)
            if record is None:
                return None
            event = _Event(type=_Event.FRAMEWORK_REMOVED)
            event.framework_removed.framework_info.CopyFrom(framework_info_of(record))
        case _:
            assert_never(cluster_event)
    return event


def _agent_added(leader: LeaderState, agent_id: AgentId) -> _Event | None:
    agent = leader.registry.agents.get(agent_id)
    if agent is None:
        return None
    link = leader.agents.link_of.get(agent_id)
    event = _Event(type=_Event.AGENT_ADDED)
    event.agent_added.agent.CopyFrom(
        agent_to_proto(
            agent,
            total=leader.registry.total_on(agent_id),
            used=shares_of_tasks(leader.registry, leader.registry.tasks_of_agent(agent_id)),
            offered=shares_of_offers(leader.ledger.offers_of(agent_id)),
            connected=link is not None and link.stage is not LinkStage.ADMITTING,
        )
    )
    return event


def _framework_event(
    leader: LeaderState, cluster_event: FrameworkAdded | FrameworkUpdated
) -> _Event | None:
    framework_id: FrameworkId = cluster_event.framework_id
    of_jobs = JOBS_FRAMEWORK if framework_id == JOBS else None
    record = leader.registry.frameworks.get(framework_id, of_jobs)
    if record is None:
        return None
    offers = leader.ledger.offers_to(framework_id)
    message = framework_to_proto(
        record,
        held=dict(leader.registry.held.get(framework_id, {})),
        offers=offers,
        executors=executors_of(framework_id, leader.registry.tasks_of_executor),
        connected=framework_id == JOBS or framework_id in leader.frameworks.stream_of,
    )
    if isinstance(cluster_event, FrameworkAdded):
        event = _Event(type=_Event.FRAMEWORK_ADDED)
        event.framework_added.framework.CopyFrom(message)
    else:
        event = _Event(type=_Event.FRAMEWORK_UPDATED)
        event.framework_updated.framework.CopyFrom(message)
    return event
