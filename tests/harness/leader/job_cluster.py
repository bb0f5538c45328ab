"""A leader with jobs and simulated agents, which run tasks until a test finishes them."""

from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT_INFO, LedCluster, a_report
from trimast.master.leader import events as ev
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.jobs.records import JobRecord, JobState
from trimast.master.registry.records import TaskRecord
from trimast.model import agent_link
from trimast.model.agent import AgentInfo, HeldTask
from trimast.model.agent_link import KillTask, LinkId, ReportsTaken, RunTask
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.start_error import StartError
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusUpdate
from trimast.model.task_lifecycle import TaskState

HEALTHY_MS = 10_000
_REQUEST = 900


def an_agent(
    cpus: float = 2, mem_mib: float = 1024, ports: tuple[int, int] | None = None
) -> AgentInfo:
    scalars = {"cpus": round(cpus * 1000), "mem": round(mem_mib * 1000)}
    resources = Resources.of(scalars, {"ports": [ports] if ports else []})
    return AgentInfo("host", 5051, resources, boot_id="boot-1")


@dataclass
class JobCluster(LedCluster):
    """A leader with simulated agents that follow its orders.

    Attributes:
        running: Tasks that agents run, with their fences.
        recalled: Ranges that were asked to start no further member.
        killed: Tasks that agents were asked to stop, and that still run.
        sequences: Number of the last report about each task.
        unresponsive: Agents that answer no pings, although their connection is open.
        confirmed: Ids of reports that agents need not repeat.
        surge: The default of `update.surge` in `deploy`.
    """

    running: dict[AgentId, dict[TaskId, int]] = field(default_factory=dict)
    recalled: set[TaskId] = field(default_factory=set)
    killed: set[TaskId] = field(default_factory=set)
    sequences: dict[TaskId, int] = field(default_factory=dict)
    unresponsive: set[AgentId] = field(default_factory=set)
    confirmed: set[bytes] = field(default_factory=set)
    started: list[RunTask] = field(default_factory=list)
    surge = "never"  # This is not a field, so that a plain subclass can override it.

    def _perform(self, effects: list[LeaderEffect]) -> list[LeaderEffect]:
        seen = super()._perform(effects)
        for effect in seen:
            match effect:
                case SendOrder(link_id, RunTask() as run):
                    self._run(self._agent_at(link_id), run)
                case SendOrder(_, KillTask(unless_started=True) as kill):
                    self.recalled.add(kill.task_id)
                case SendOrder(_, KillTask() as kill):
                    self.killed.add(kill.task_id)
                case SendOrder(_, ReportsTaken(uuids)):
                    self.confirmed.update(uuids)
                case _:
                    pass
        return seen

    def _answer_ping(self, link_id: LinkId) -> list[LeaderEffect]:
        return (
            [] if self._links.get(link_id) in self.unresponsive else super()._answer_ping(link_id)
        )

    def _run(self, agent_id: AgentId, run: RunTask) -> None:
        task_id, tasks = run.task.task_id, self.running[agent_id]
        if task_id not in tasks:
            tasks[task_id] = run.fence
            self.started.append(run)

    def connect(self, name: str, info: AgentInfo = AGENT_INFO) -> AgentId:
        """Connect or reconnect an agent, with the tasks that it runs."""
        agent_id = AgentId(name)
        tasks = self.running.setdefault(agent_id, {})
        held = tuple(HeldTask(JOBS, task_id, fence) for task_id, fence in tasks.items())
        link_id = LinkId(max(self.leader.state.agents.links, default=0) + 100 + len(self.running))
        self._links[link_id] = agent_id
        self.agent_connects(agent_id, link_id=link_id, info=info, holding=held)
        self.feed(agent_link.Inventory(link_id, held))
        return agent_id

    def disconnect(self, agent_id: AgentId) -> None:
        self.feed(ev.AgentDisconnected(self._link_of(agent_id)))

    def submit(self, **fields: Any) -> JobName:
        fields = {"name": "job", "command": ["true"], "cpus": 1, "memory": 100, **fields}
        info = job_from_fields(fields)
        self.decide(SubmitJob(info))
        self.wait(30)
        return info.name

    def order(self, name: JobName, order: JobAction) -> None:
        self.decide(ControlJob(name, order))
        self.wait(50)

    def decide(self, command: Command) -> list[LeaderEffect]:
        return self.feed(ev.CommandRequested(_REQUEST, command))

    def end(
        self,
        *task_ids: str,
        state: TaskState = TaskState.FINISHED,
        exit_code: int | None = None,
        wait_ms: int = 30,
    ) -> None:
        """Finish tasks, with one report for all tasks of an agent."""
        for agent_id, tasks in self.running.items():
            mine = [TaskId(task_id) for task_id in task_ids if task_id in tasks]
            updates = [self.ended(task_id, state, agent_id) for task_id in mine]
            if exit_code is not None:
                updates = [replace(update, exit_code=exit_code) for update in updates]
            if updates:
                self.report_from(agent_id, *updates)
        self.wait(wait_ms)

    def fail_start(self, task_id: TaskId, agent_id: AgentId, message: str) -> None:
        """Report that the agent lacks something which the task needs."""
        update = replace(
            self.ended(task_id, TaskState.FAILED, agent_id),
            reason=StatusReason.CONTAINER_LAUNCH_FAILED,
            start_error=StartError.MACHINE,
            message=message,
        )
        self.report_from(agent_id, update)

    def report_from(self, agent_id: AgentId, *updates: StatusUpdate) -> None:
        self.feed(agent_link.StatusReports(self._link_of(agent_id), updates))

    def ended(self, task_id: TaskId, state: TaskState, agent_id: AgentId) -> StatusUpdate:
        """Remove a task from its agent, and return its terminal report."""
        fence = self.running[agent_id].pop(task_id)
        self.killed.discard(task_id)
        self.sequences[task_id] = sequence = self.sequences.get(task_id, 0) + 1
        return a_report(
            state,
            sequence,
            fence=fence,
            task_id=task_id,
            agent_id=agent_id,
            framework_id=JOBS,
        )

    def running_report(self, task: TaskRecord, healthy: bool | None = None) -> StatusUpdate:
        task_id = task.info.task_id
        self.sequences[task_id] = sequence = self.sequences.get(task_id, 0) + 1
        update = a_report(
            TaskState.RUNNING,
            sequence,
            fence=task.fence,
            task_id=task_id,
            agent_id=task.agent_id,
            framework_id=JOBS,
        )
        return replace(update, healthy=healthy)

    def deploy(self, program: str = "v1", **fields: Any) -> None:
        """Submit or update the service `web`, which has five instances by default."""
        described = {"name": "web", "command": [program], "service": True, "count": 5, **fields}
        self.submit(**described | {"update": {"surge": self.surge, **fields.get("update", {})}})

    def settle(self, ms: int = 200, *, fails: str = "") -> None:
        """Let time pass while the agents start and stop instances.

        Args:
            fails: The program whose instances fail at once.
        """
        for _ in range(ms // 100):
            self.end(*self.killed, state=TaskState.KILLED, wait_ms=0)
            for program, task_id in self.programs():
                if fails and program == fails:
                    self.end(task_id, state=TaskState.FAILED, wait_ms=0)
                else:
                    self.run(task_id)
            self.wait(100)

    def run(self, task_id: str) -> None:
        task = self.registry.tasks.get(TaskKey(JOBS, TaskId(task_id)))
        if task is not None and task.state is TaskState.STAGING:
            self.report_running(task.info.task_id, task.fence, task.agent_id)

    def report_running(self, task_id: TaskId, fence: int, agent_id: AgentId) -> None:
        self.sequences[task_id] = sequence = self.sequences.get(task_id, 0) + 1
        report = a_report(
            TaskState.RUNNING,
            sequence,
            fence=fence,
            task_id=task_id,
            agent_id=agent_id,
            framework_id=JOBS,
        )
        self.report_from(agent_id, report)

    def programs(self) -> list[tuple[str, str]]:
        """Return the command and the id of each task that the agents run."""
        running = self.all_running
        found = {run.task.task_id: run.task.command.value for run in self.started}
        return [(found[TaskId(task_id)], task_id) for task_id in running]

    def count(self, program: str) -> int:
        return [found for found, _ in self.programs()].count(program)

    def job(self, name: str = "job") -> JobRecord:
        return self.registry.jobs.records[JobName(name)]

    def state(self, name: str = "job") -> JobState:
        return self.registry.jobs.state_of(self.job(name))

    @property
    def all_running(self) -> list[str]:
        return sorted(task_id for tasks in self.running.values() for task_id in tasks)

    _links: dict[LinkId, AgentId] = field(default_factory=dict)

    def _agent_at(self, link_id: LinkId) -> AgentId:
        return self._links[link_id]

    def _link_of(self, agent_id: AgentId) -> LinkId:
        return self.leader.state.agents.link_of[agent_id].link_id


class UncheckedCluster(JobCluster):
    def assert_sums_balance(self) -> None:
        """Skip the check of all agents after each command, which would dominate the CPU time."""
