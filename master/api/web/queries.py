"""Handles the queries of the web UI: listings, details and commands.

Every master responds from its own registry, so the UI also works on a follower. Only the leader
serves explanations and commands.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import asdict
from typing import Any, Final

from master.api.job_requests import JobRefused
from master.api.offer_explanations import explain_offers
from master.api.web.agent_proxy import AgentProxy, AgentUnavailable
from master.api.web.commands import CommandRefused, Commands, KillRefused
from master.api.web.watch_hub import event_fields
from master.registry.jobs.records import JobRecord
from master.registry.records import AgentRecord, TaskRecord
from master.server.leader_check import LeaderCheck
from master.server.leadership import ActiveLeader
from master.server.operator_requests import LeadershipLost
from master.server.registry_log import RegistryLog
from master.views.cluster_counts import agent_state
from master.views.details import (
    TaskFilter,
    framework_details,
    reservation_rows,
    search_tasks,
    volume_rows,
)
from master.views.events import LAUNCHED
from master.views.job_rows import explanation, job_details, job_rows
from master.views.roles import RoleRow, role_rows
from master.views.rows import broken_gpus, framework_rows, gpus_in_use, task_row
from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.ids import AgentId, FrameworkId, JobName, TaskId, TaskKey
from trimast.process.clock import monotonic_ms
from trimast.process.event_loop import rest

ROWS_MAX: Final = 100
JOBS_MAX: Final = 500
EVENTS_MAX: Final = 200

Params = Mapping[str, Any]


class QueryFailed(Exception):
    """A query failed. The message is shown to the user."""


class Queries:
    def __init__(
        self,
        leader_check: LeaderCheck,
        registry_log: RegistryLog,
        commands: Commands,
        agent_proxy: AgentProxy,
    ) -> None:
        self._leader_check = leader_check
        self._registry = registry_log.state
        self._history = registry_log.history
        self._agent_proxy = agent_proxy
        self._handlers: dict[str, Callable[[Params], Awaitable[Any]]] = {
            "jobs": self._jobs,
            "job": self._job,
            "order": commands.execute,
            "agents": self._agents,
            "tasks": self._tasks,
            "task": self._task,
            "file": agent_proxy.file,
            "directory": agent_proxy.directory,
            "launches": agent_proxy.launches,
            "usage": agent_proxy.usage,
            "reserved": self._reserved,
            "frameworks": self._frameworks,
            "framework": self._framework,
            "roles": self._roles,
        }

    async def handle(self, query: str, params: Params) -> Any:
        """Return the result of a query, or raise QueryFailed."""
        handler = self._handlers.get(query)
        if handler is None:
            raise QueryFailed(f"unknown query: {query}")
        try:
            return await handler(params)
        except (JobRefused, LeadershipLost, CommandRefused, KillRefused, AgentUnavailable) as error:
            raise QueryFailed(str(error)) from None

    async def _jobs(self, _params: Params) -> Any:
        rows = [asdict(row) for row in job_rows(self._registry, completed=True)]
        return {"jobs": rows[::-1][:JOBS_MAX], "count": len(rows)}

    async def _job(self, params: Params) -> Any:
        job = self._registry.jobs.records.get(JobName(params["name"]))
        if job is None:
            raise QueryFailed(f"there is no job {params['name']}")
        leader = self._leader_check.leadership.leader
        details = asdict(job_details(self._registry, job))
        return {
            **details,
            "failures": details["failures"][::-1],
            "successes": details["successes"][::-1],
            "explanation": _explanation(leader, job),
        }

    async def _agents(self, params: Params) -> Any:
        """Return all agents, or only the agent with the given `id`."""
        agents, rows = self._registry.agents, []
        wanted = [AgentId(params["id"])] if params.get("id") else list(agents)
        for number, agent in enumerate([agents[each] for each in wanted if each in agents], 1):
            rows.append(self._agent_row(agent))
            if number % ROWS_MAX == 0:
                await rest()
        return {"agents": rows}

    def _agent_row(self, agent: AgentRecord) -> Mapping[str, Any]:
        registry, info = self._registry, agent.info
        return {
            "id": agent.agent_id,
            "state": agent_state(agent),
            "hostname": info.hostname,
            "http": info.http_address if info.http_port else "",
            "total": dict(info.resources.amounts.scalars),
            "used": dict(registry.used_on(agent.agent_id).amounts.scalars),
            "tasks": registry.number_holding_on(agent.agent_id),
            "version": info.version,
            "attributes": {each.name: each.text for each in info.attributes},
            "changed_at_ms": agent.changed_at_ms,
            "distrusted": agent.distrusted,
            "gpus": gpus_in_use(registry, agent),
            "broken_gpus": broken_gpus(agent),
        }

    async def _reserved(self, params: Params) -> Any:
        """Return the reservations, volumes and task isolation of an agent."""
        agent_id = AgentId(params["agent_id"])
        try:
            isolation = await self._agent_proxy.isolation(params)
        except AgentUnavailable as error:
            isolation = {"kind": "unknown", "why": str(error)}
        return {
            "reservations": [asdict(row) for row in reservation_rows(self._registry, agent_id)],
            "volumes": [asdict(row) for row in volume_rows(self._registry, agent_id)],
            "isolation": isolation,
        }

    async def _tasks(self, params: Params) -> Any:
        """Return up to ROWS_MAX tasks after the first `skip`."""
        wanted = TaskFilter(
            **{name: str(params.get(name, "")) for name in TaskFilter.__dataclass_fields__}
        )
        skip, rows = int(params.get("skip", 0)), list[Any]()
        for task in search_tasks(self._registry, wanted):
            if task is None:
                await rest()
            elif skip > 0:
                skip -= 1
            elif len(rows) == ROWS_MAX:
                return {"tasks": rows, "more": True}
            else:
                rows.append(asdict(task_row(self._registry, task)))
        return {"tasks": rows, "more": False}

    async def _task(self, params: Params) -> Any:
        """Return the latest launch of a task, or the launch with the given `fence`.

        The registry forgets finished job tasks, but recent events may still describe them.
        """
        framework_id, task_id = FrameworkId(params["framework_id"]), TaskId(params["id"])
        fence = int(params.get("fence") or 0)
        task = self._launch(framework_id, task_id, fence)
        events = [
            event_fields(event)
            for event in self._history.ring.after((task.fence if task else fence) - 1)
            if event.id == task_id and event.framework_id == framework_id
        ]
        if fence:
            events = _until_next_launch(events, fence)
        if task is None:
            if not events:
                raise QueryFailed(f"no task {task_id} is known any more")
            return {"task": None, "events": events[-EVENTS_MAX:]}
        agent, command = self._registry.agents.get(task.agent_id), task.info.command
        owner = self._registry.owner_of(task)
        # The command may contain secrets, like the output.
        may_read = current_principal().validate_permission(Verb.LOGS, owner) is None
        return {
            "task": asdict(task_row(self._registry, task)),
            "hostname": "" if agent is None else agent.info.hostname,
            "command": (" ".join(command.arguments) or command.value) if may_read else "",
            "events": events[-EVENTS_MAX:],
        }

    def _launch(self, framework_id: FrameworkId, task_id: TaskId, fence: int) -> TaskRecord | None:
        key, completed = TaskKey(framework_id, task_id), self._registry.completed_tasks
        live = self._registry.tasks.get(key)
        if fence:
            return live if live and live.fence == fence else completed.get((key, fence))
        return live or next(
            (task for task in reversed(completed.values()) if task.key == key), None
        )

    async def _frameworks(self, _params: Params) -> Any:
        leader = self._leader_check.leadership.leader
        connected = None if leader is None else leader.state.frameworks.stream_of
        rows = [asdict(row) for row in framework_rows(self._registry, connected, completed=False)]
        return {"frameworks": rows[:JOBS_MAX]}

    async def _framework(self, params: Params) -> Any:
        framework_id = FrameworkId(params["id"])
        framework = self._registry.frameworks.get(framework_id)
        leader = self._leader_check.leadership.leader
        if framework is None or leader is None:
            raise QueryFailed(f"no framework {framework_id} is registered")
        explanation = await explain_offers(leader.state, framework_id)
        details = framework_details(leader.state, framework, monotonic_ms())
        return {**asdict(details), "explanation": explanation}

    async def _roles(self, _params: Params) -> Any:
        leader = self._leader_check.leadership.leader
        rows = role_rows(self._registry, None if leader is None else leader.state)
        return {"roles": [_role_fields(row) for row in rows[:JOBS_MAX]]}


def _role_fields(row: RoleRow) -> Mapping[str, Any]:
    """Return a role's fields, with amounts in thousandths by resource name.

    Reserved resources count as used, as they do for the limit.
    """
    settings = row.settings
    return {
        "name": settings.name,
        "weight": settings.weight_milli / 1000,
        "limit": {one.name: one.milli for one in settings.limit.each},
        "guarantee": {one.name: one.milli for one in settings.guarantee.each},
        "used": dict(row.consumed.scalars),
        "offered": dict(row.offered.scalars),
        "frameworks": len(row.all_frameworks),
        "waiting_jobs": row.waiting_jobs,
        "set_by": settings.set_by,
    }


def _until_next_launch(events: list[Mapping[str, Any]], fence: int) -> list[Mapping[str, Any]]:
    """Return the events without those of later tasks that have the same id."""
    later = (event["index"] for event in events if event["state"] == LAUNCHED)
    end = next((index for index in later if index > fence), None)
    return [event for event in events if end is None or event["index"] < end]


def _explanation(leader: ActiveLeader | None, job: JobRecord) -> list[str]:
    """Explain a job's state. Only the leader knows the free resources and the queue."""
    return [] if leader is None else explanation(leader.state, job)
