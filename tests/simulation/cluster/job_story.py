"""A story in which the masters also run jobs: submitted, held, restarted and cancelled."""

from dataclasses import dataclass, field
from typing import Any, Final

from tests.harness.leader.invariants import given_up_agents
from tests.simulation.cluster.framework_actor import FrameworkActor
from tests.simulation.cluster.processes import TASK_MOST_MS
from tests.simulation.cluster.story import TROUBLE_MS, Story
from trimast.agent.core.effects import StartProcess
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.cluster.roles import RoleChange, SetRoles
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import AgentState
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, FrameworkId, JobName
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.ports import ports_in
from trimast.model.resource_syntax import Quantities, Quantity

SURE, FLAKY, ONCE, SERVICE, GANG, SCHEDULE, QUICK = (
    JobName(name) for name in ("sure", "flaky", "once", "service", "gang", "schedule", "quick")
)
"""The first always succeeds, the second fails often, the third must not start twice. The service
runs until it is cancelled, and is updated meanwhile. The instances of the gang start together and
fail sometimes. The cron job runs once a minute. The quick jobs are many, and must not start twice,
either."""
DESCRIPTIONS: dict[JobName, dict[str, Any]] = {
    SURE: {"count": 12, "lost_after": "1s", "ports": 2, "role": "eng/a"},
    FLAKY: {"count": 6, "lost_after": "1s", "retries": 2, "role": "eng/b"},
    ONCE: {"count": 6, "lost_after": "never"},
    SERVICE: {
        "count": 2,
        "lost_after": "1s",
        "service": True,
        "ports": 1,
        "update": {"min_healthy_time": "4s"},
    },
    GANG: {"count": 3, "lost_after": "1s", "gang": True, "retries": "always"},
    SCHEDULE: {"count": 2, "lost_after": "1s", "cron": "* * * * *"},
    QUICK: {"count": 60, "lost_after": "never", "retries": "always"},
}
LIMIT: Final = 2_000
"""Thousandths of a core for the role `eng`."""
SET_LIMIT: Final = SetRoles(
    (RoleChange("eng", limit=Quantities((Quantity("cpus", LIMIT),))),), is_forced=True
)
BAD, LAST = "bad", "last"
"""Versions of the service: one that fails at once, and the one that stays."""
ASK_AGAIN_MS = 400
PEACE_BEFORE_CANCEL_MS = 20_000


@dataclass(slots=True)
class JobStory(Story):
    """A story that includes jobs.

    Attributes:
        wanted: repeated until it is committed.
        versions_at_end: what the instances of the service run before it is cancelled.
    """

    wanted: list[Command] = field(default_factory=list)
    versions_at_end: list[int] | None = None
    service_at_end: JobRecord | None = None
    _commands_checked: int = 0
    _lost_at: dict[AgentId, int] = field(default_factory=dict)
    """The last command before which each agent was unreachable."""

    def begin(self) -> None:
        # Not `super()`: a dataclass with slots is another class than the one written here.
        Story.begin(self)
        for agent in self.agents:
            agent.processes.exit_code_of = self._exit_code_of
            agent.processes.most_ms_of = _most_ms_of
        self.wanted = [_submission(name) for name in DESCRIPTIONS]
        check = self.world.check

        def check_all() -> None:
            check()
            self._check_jobs()

        self.world.check = check_all
        self._ask()
        self._interfere()

    def job(self, name: JobName) -> JobRecord:
        return self.masters.registry_log.state.jobs.records[name]

    def exit_codes(self, job: JobName) -> dict[int, list[int | None]]:
        """Of all processes of each instance."""
        found: dict[int, list[int | None]] = {}
        for agent in self.agents:
            for (key, _), end in agent.processes.ends.items():
                if key.framework_id == JOBS and InstanceId.parse(key.task_id).job == job:
                    found.setdefault(InstanceId.parse(key.task_id).number, []).append(end.exit_code)
        return found

    def _a_framework(self) -> FrameworkActor:
        return FrameworkActor(self.world, FrameworkId("f1"), wanted=5, dial=self._dial_framework)

    def _exit_code_of(self, order: StartProcess) -> int | None:
        if order.key.framework_id != JOBS:
            return 0
        job = InstanceId.parse(order.key.task_id).job
        if job == SERVICE:
            return 1 if order.task.command.value == BAD else None
        # In peace the gang succeeds: with growing delays, many failures would outlast the story.
        share_of_gang = 0.2 if self.world.now_ms < TROUBLE_MS else 0
        share_failed = {FLAKY: 0.4, GANG: share_of_gang}.get(job, 0)
        return int(self.world.random.random() < share_failed)

    def _ask(self) -> None:
        """Repeat each request until it is committed: responses may be lost with a leader."""
        jobs = self.masters.registry_log.state.jobs
        if not self.masters.registry_log.state.roles:
            self._request(SET_LIMIT)
            self.world.after(ASK_AGAIN_MS, self._ask)
            return
        for command in self.wanted:
            if isinstance(command, SubmitJob):
                known = jobs.records.get(command.info.name)
                is_last = command.info.run.template.command.value == LAST
                if known is None or (is_last and not known.info.runs_like(command.info)):
                    self._request(command)
            elif isinstance(command, ControlJob) and not jobs.records[command.job].cancelled:
                self._request(command)
        for name, job in list(jobs.records.items()):
            if job.is_set_aside:  # After an injected bug, the job waits for its user.
                self._request(ControlJob(name, JobAction.RELEASE))
        if self.world.now_ms > 26_000 + PEACE_BEFORE_CANCEL_MS and self.versions_at_end is None:
            service = jobs.instances.get(SERVICE, {}).values()
            self.versions_at_end = [each.version for each in service]
            self.service_at_end = jobs.records[SERVICE]
            self.wanted = [ControlJob(name, JobAction.CANCEL) for name in (SERVICE, SCHEDULE)]
        self.world.after(ASK_AGAIN_MS, self._ask)

    def _interfere(self) -> None:
        if self.world.now_ms < 25_000:
            job = self.world.random.choice([SURE, FLAKY, QUICK])
            order = self.world.random.choice([JobAction.HOLD, JobAction.RELEASE])
            self._request(ControlJob(job, order))
            version = self.world.random.choice(["x", "y", BAD])
            change = _submission(SERVICE, version), ControlJob(SERVICE, JobAction.RESTART)
            self._request(self.world.random.choice(change))
            self.world.after(self.world.random.randint(500, 5_000), self._interfere)
            return
        if _submission(SERVICE, LAST) not in self.wanted and self.versions_at_end is None:
            self.wanted[3] = _submission(SERVICE, LAST)
        for job in (SURE, FLAKY, QUICK):
            self._request(ControlJob(job, JobAction.RELEASE))
        self.world.after(1_000, self._interfere)

    def _check_jobs(self) -> None:
        if len(self.masters.committed) == self._commands_checked:
            return
        self._commands_checked = len(self.masters.committed)
        registry = self.masters.registry_log.state
        for agent_id in registry.agents:
            tasks = registry.tasks_of_agent(agent_id)
            ports = [port for task in tasks for port in ports_in(task.info.resources)]
            assert len(ports) == len(set(ports)), f"seed {self.seed}: a port was given twice"
        self._check_limit(registry)
        gang = registry.jobs.instances.get(GANG, {}).values()
        attempts = {each.attempt for each in gang if each.is_running and each.stopping is None}
        assert len(attempts) <= 1, f"seed {self.seed}: a part of the gang was started"

    def _check_limit(self, registry: RegistryState) -> None:
        """A returned agent may bring back tasks that did not count while it was lost."""
        newest = self.masters.newest
        missing = {} if newest is None else newest.leader.state.agents.outages
        given_up = given_up_agents(registry, missing)
        for agent_id, agent in registry.agents.items():
            if agent.state is AgentState.UNREACHABLE or agent_id in given_up:
                self._lost_at[agent_id] = len(self.masters.committed)
        used = sum(
            task.info.resources.scalar_milli("cpus")
            for task in registry.tasks.values()
            if task.role.startswith("eng")
            and task.holds_resources
            and task.fence > self._lost_at.get(task.agent_id, 0)
        )
        assert used <= LIMIT, f"seed {self.seed}: eng uses {used} of {LIMIT} (L1)"
        wanted = sum(
            task.info.resources.scalar_milli("cpus")
            for task in registry.tasks.values()
            if task.role.startswith("eng") and task.holds_resources and task.kill is None
        )
        assert wanted <= LIMIT, f"seed {self.seed}: returning attempts would exceed the limit"

    def _request(self, command: Command) -> None:
        leader = self.masters.newest
        if leader is not None:
            self.masters.feed(leader, CommandRequested(1, command))


def _most_ms_of(order: StartProcess) -> int:
    is_quick = order.key.framework_id == JOBS and InstanceId.parse(order.key.task_id).job == QUICK
    return 150 if is_quick else TASK_MOST_MS


def _submission(name: JobName, command: str = "x") -> SubmitJob:
    fields = {"name": name, "command": command, "cpus": 0.5, **DESCRIPTIONS[name]}
    return SubmitJob(job_from_fields(fields))
