"""Answers the questions of the web page: listings, details, and orders.

Every master answers from its own registry, so that the page works at a follower, too. Explanations
and orders are for the leader only.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import asdict
from typing import Any, Final

from master.edge.explaining_offers import explain_offers
from master.edge.jobs.requests import JobRefused
from master.edge.leader_check import LeaderCheck
from master.edge.leadership import ActiveLeader
from master.edge.operator_requests import LeadershipLost
from master.edge.registry_log import RegistryLog
from master.edge.web.agent_pages import AgentPages, AgentUnavailable
from master.edge.web.killing_leader import KillRefused
from master.edge.web.orders import OrderRefused, Orders
from master.edge.web.watch_hub import event_fields
from master.registry.jobs.records import JobRecord
from master.registry.records import AgentRecord, TaskRecord
from master.views.agent_reservations import reservation_rows, volume_rows
from master.views.cluster_counts import agent_state
from master.views.framework_details import framework_details
from master.views.gpus import broken_gpus, gpus_in_use
from master.views.job_rows import explanation, job_details, job_rows
from master.views.log_events import LAUNCHED
from master.views.role_rows import RoleRow, role_rows
from master.views.rows import framework_rows, task_row
from master.views.task_search import TaskFilter, search_tasks
from trimast.edge.access.principal import current_principal
from trimast.edge.clock import monotonic_ms
from trimast.edge.slicing import rest
from trimast.model.access import Verb
from trimast.model.ids import AgentId, FrameworkId, JobName, TaskId, TaskKey

ROWS_MAX: Final = 100
JOBS_MAX: Final = 500
EVENTS_MAX: Final = 200

About = Mapping[str, Any]


class QuestionFailed(Exception):
    """The text is shown to the user."""


class Questions:
    def __init__(
        self,
        leader_check: LeaderCheck,
        registry_log: RegistryLog,
        orders: Orders,
        agent_pages: AgentPages,
    ) -> None:
        self._leader_check = leader_check
        self._registry = registry_log.state
        self._history = registry_log.history
        self._agent_pages = agent_pages
        self._answers: dict[str, Callable[[About], Awaitable[Any]]] = {
            "jobs": self._jobs,
            "job": self._job,
            "order": orders.carry_out,
            "agents": self._agents,
            "tasks": self._tasks,
            "task": self._task,
            "file": agent_pages.file,
            "folder": agent_pages.folder,
            "launches": agent_pages.launches,
            "usage": agent_pages.usage,
            "reserved": self._reserved,
            "frameworks": self._frameworks,
            "framework": self._framework,
            "roles": self._roles,
        }

    async def answer(self, question: str, about: About) -> Any:
        """Raises QuestionFailed."""
        answer = self._answers.get(question)
        if answer is None:
            raise QuestionFailed(f"unknown question: {question}")
        try:
            return await answer(about)
        except (JobRefused, LeadershipLost, OrderRefused, KillRefused, AgentUnavailable) as error:
            raise QuestionFailed(str(error)) from None

    async def _jobs(self, _about: About) -> Any:
        rows = [asdict(row) for row in job_rows(self._registry, completed=True)]
        return {"jobs": rows[::-1][:JOBS_MAX], "count": len(rows)}

    async def _job(self, about: About) -> Any:
        job = self._registry.jobs.records.get(JobName(about["name"]))
        if job is None:
            raise QuestionFailed(f"there is no job {about['name']}")
        leader = self._leader_check.leadership.leader
        details = asdict(job_details(self._registry, job))
        return {
            **details,
            "failures": details["failures"][::-1],
            "successes": details["successes"][::-1],
            "explanation": _explanation(leader, job),
        }

    async def _agents(self, about: About) -> Any:
        """All of them, or only the one with this `id`."""
        agents, rows = self._registry.agents, []
        wanted = [AgentId(about["id"])] if about.get("id") else list(agents)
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
            "http": f"{info.hostname}:{info.http_port}" if info.http_port else "",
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

    async def _reserved(self, about: About) -> Any:
        """Reservations and volumes of an agent, and how it limits tasks."""
        agent_id = AgentId(about["agent_id"])
        try:
            isolation = await self._agent_pages.isolation(about)
        except AgentUnavailable as error:
            isolation = {"kind": "unknown", "why": str(error)}
        return {
            "reservations": [asdict(row) for row in reservation_rows(self._registry, agent_id)],
            "volumes": [asdict(row) for row in volume_rows(self._registry, agent_id)],
            "isolation": isolation,
        }

    async def _tasks(self, about: About) -> Any:
        """Up to ROWS_MAX tasks behind the first `skip` ones."""
        wanted = TaskFilter(
            **{name: str(about.get(name, "")) for name in TaskFilter.__dataclass_fields__}
        )
        skip, rows = int(about.get("skip", 0)), list[Any]()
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

    async def _task(self, about: About) -> Any:
        """The newest launch of a task, or the one with this `fence`.

        The registry forgets ended tasks of jobs; the newest events may still have them.
        """
        framework_id, task_id = FrameworkId(about["framework_id"]), TaskId(about["id"])
        fence = int(about.get("fence") or 0)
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
                raise QuestionFailed(f"no task {task_id} is known any more")
            return {"task": None, "events": events[-EVENTS_MAX:]}
        agent, command = self._registry.agents.get(task.agent_id), task.info.command
        owner = self._registry.owner_of(task)
        # It may contain secrets, as the output may.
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

    async def _frameworks(self, _about: About) -> Any:
        leader = self._leader_check.leadership.leader
        connected = None if leader is None else leader.state.frameworks.stream_of
        rows = [asdict(row) for row in framework_rows(self._registry, connected, completed=False)]
        return {"frameworks": rows[:JOBS_MAX]}

    async def _framework(self, about: About) -> Any:
        framework_id = FrameworkId(about["id"])
        framework = self._registry.frameworks.get(framework_id)
        leader = self._leader_check.leadership.leader
        if framework is None or leader is None:
            raise QuestionFailed(f"no framework {framework_id} is registered")
        explanation = await explain_offers(leader.state, framework_id)
        details = framework_details(leader.state, framework, monotonic_ms())
        return {**asdict(details), "explanation": explanation}

    async def _roles(self, _about: About) -> Any:
        leader = self._leader_check.leadership.leader
        rows = role_rows(self._registry, None if leader is None else leader.state)
        return {"roles": [_role_fields(row) for row in rows[:JOBS_MAX]]}


def _role_fields(row: RoleRow) -> Mapping[str, Any]:
    """Amounts are thousandths by name. What is reserved counts as used, as for the limit."""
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
    """Without those of later tasks with the same id."""
    later = (event["index"] for event in events if event["state"] == LAUNCHED)
    end = next((index for index in later if index > fence), None)
    return [event for event in events if end is None or event["index"] < end]


def _explanation(leader: ActiveLeader | None, job: JobRecord) -> list[str]:
    """Only the leader knows free resources and the queue."""
    return [] if leader is None else explanation(leader.state, job)
