"""A leader under random jobs, quotas, frameworks, operator actions and faults."""

import dataclasses
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from tests.harness.leader import invariants
from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import FRAMEWORK_INFO, SETTINGS, STREAM
from tests.harness.leader.monitors import MonitoredLeader, RegistryMonitor
from tests.harness.leader.random_jobs import (
    ROLES,
    SERVICES,
    SET_SECRET,
    UNHEALTHY,
    change_fields,
    draw_fields,
    draw_service_command,
    parse,
)
from trimast.master.leader import events as ev
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    JobAction,
    ScaleJob,
    SubmitJob,
)
from trimast.master.registry.job_commands.volume_commands import DeleteVolume
from trimast.master.registry.jobs.records import StopReason
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import Drain
from trimast.model.agent import AgentInfo
from trimast.model.agent_link import RunTask
from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, InstanceId, JobInfo
from trimast.model.jobs.volumes import VolumeKey, parse_volume_id
from trimast.model.refusal import Refused
from trimast.model.resource_syntax import resources_from_text
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

STEPS: Final = 50
AGENTS: Final = 4
SETTLE_MS: Final = 300
"""The time in which the leader must have started whatever it can."""
_ENDS: Final = (*[TaskState.FINISHED] * 6, TaskState.FAILED, TaskState.FAILED, TaskState.LOST)
_UNSCHEDULABLE: Final[tuple[dict[str, Any], ...]] = (
    {"memory": 99_999},
    {"constraints": ["rack=none"]},
    {"gang": True, "count": 100},
    {"role": "tiny", "cpus": 1},
    {"role": "tiny", "gang": True, "count": 3, "cpus": 0.4},
)
History = list[list[tuple[TaskId, AgentId]]]
"""The tasks that each step has started."""


@dataclasses.dataclass
class CheckedCluster(JobCluster):
    """Checks the invariants at every event, command and start of a process.

    Attributes:
        writers: The order of the last process of each named volume that no user has given up.
    """

    monitor: RegistryMonitor = dataclasses.field(default_factory=RegistryMonitor)
    writers: dict[VolumeKey, RunTask] = dataclasses.field(default_factory=dict)

    def elect(self, leader_id: str = "m1") -> None:
        super().elect(leader_id)
        self.leader = MonitoredLeader(self.leader.state, SETTLE_MS, offers=True)

    def count_start(self, task_id: TaskId, change: int) -> None:
        instance_id = InstanceId.parse(task_id)
        self.monitor.starts[instance_id.job, instance_id.number] += change
        invariants.check_results(self.registry, self.monitor.starts)

    def _run(self, agent_id: AgentId, run: RunTask) -> None:
        before = len(self.started)
        super()._run(agent_id, run)
        if len(self.started) > before:
            self.count_start(run.task.task_id, 1)
            self._check_volumes(run)

    def _check_volumes(self, run: RunTask) -> None:
        """Compare a new process with what the agents have run, whatever the registry believes."""
        for mount in run.options.mounts:
            parsed = parse_volume_id(mount.volume_id)
            if parsed is None:
                continue
            key = parsed[0]
            previous = self.writers.get(key)
            self.writers[key] = run
            if previous is None:
                continue
            home = previous.task.agent_id
            detail = f"{run.task.task_id} follows {previous.task.task_id} on the {key}"
            has_data = run.task.agent_id == home and mount in previous.options.mounts
            invariants.require(has_data, "pinning", detail)
            has_ended = previous.task.task_id not in self.running[home]
            invariants.require(has_ended, "one writer", detail)

    def _apply(self, entry: Entry) -> Outcome:
        outcome = super()._apply(entry)
        if isinstance(entry.command, DeleteVolume) and not isinstance(outcome, Refused):
            self.writers.pop(entry.command.key, None)
        self.monitor.check(self.registry, self.index)
        return outcome


class RandomRun:
    """The run of one seed. With `has_unschedulable`, it also submits jobs that can never run."""

    def __init__(self, seed: int, *, has_unschedulable: bool = False) -> None:
        self._random, self._other = Random(seed), Random(-seed - 1)
        self._has_unschedulable = has_unschedulable
        settings = dataclasses.replace(SETTINGS, preempt=self._random.random() < 0.5)
        self.cluster = CheckedCluster(settings=settings)
        self.cluster.set_role("tiny", limit="cpus:0.9")
        self.cluster.decide(SET_SECRET)
        self._agents = {AgentId(f"a{number}"): self._draw_agent() for number in range(AGENTS)}
        self._jobs: dict[JobName, dict[str, Any]] = {}
        self._framework_role = self._random.choice((None, None, None, *ROLES[2:]))
        self._connect_all()

    def run(self) -> History:
        """Run all steps, and return the tasks that each has started."""
        actions = (
            *(self._submit, self._submit, self._resubmit, self._control, self._set_role),
            *(self._end_some, self._end_some, self._end_some, self._drain, self._fault),
        )
        history, cluster = [], self.cluster
        for step in range(STEPS):
            before = len(cluster.started)
            if self._has_unschedulable and step % 5 == 0:
                self._submit_unschedulable(step)
            cluster.holds_log = self._random.random() < 0.3
            for _ in range(2 if cluster.holds_log else 1):
                self._random.choice(actions)()
                cluster.wait(25)
            cluster.release_log()
            self._settle(self._random.choice((0, 0, 500, 2_000, 9_000)))
            history.append(
                sorted((e.task.task_id, e.task.agent_id) for e in cluster.started[before:])
            )
        return history

    def check_progress(self) -> None:
        """Repair everything and let all tasks succeed. Each job that can run must finish."""
        cluster, registry = self.cluster, self.cluster.registry
        self._framework_role = None
        cluster.feed(ev.FrameworkDisconnected(STREAM))
        self._connect_all()
        for agent_id in self._agents:
            cluster.decide(DrainAgent(agent_id, None))
        for name, job in list(registry.jobs.records.items()):
            never_ends = job.info.policy.is_service or job.schedule is not None
            cluster.decide(ControlJob(name, JobAction.CANCEL if never_ends else JobAction.RELEASE))
        idle_ms = 0
        while idle_ms < 20_000:
            idle_ms = 0 if cluster.all_running else idle_ms + 2_000
            cluster.end(*cluster.all_running, wait_ms=100 if cluster.all_running else 2_000)
        state = cluster.leader.state
        invariants.check_completion(state, state.clock_ms(cluster.now_ms))

    def _settle(self, wait_ms: int) -> None:
        self._obey()
        self.cluster.wait(wait_ms + SETTLE_MS)

    def _obey(self) -> None:
        """Let agents kill tasks and report healthy ones, and let the framework decline offers."""
        cluster = self.cluster
        for task_id in sorted(cluster.killed.intersection(self._reachable_tasks())):
            cluster.end(task_id, state=TaskState.KILLED, wait_ms=0)
        for task_id in self._reachable_tasks():
            task = cluster.registry.tasks.get(TaskKey(JOBS, task_id))
            if task is None or task.latest is not None:
                continue
            if cluster.job(task.instance_id.job).info.policy.is_service:
                is_healthy = task.info.command.value != UNHEALTHY
                cluster.report_from(task.agent_id, cluster.running_report(task, healthy=is_healthy))
        if offers := tuple(cluster.leader.state.ledger.open_offers):
            cluster.feed(ev.OffersDeclined(STREAM, offers, refuse_ms=3_000))

    def _draw_agent(self) -> AgentInfo:
        cpus, gpus = self._random.randint(1, 6), self._random.choice(("", ";gpus:1"))
        resources = resources_from_text(f"cpus:{cpus};mem:1500;disk:9;ports:[1-8]{gpus}")
        rack = Attribute(name="rack", text=self._random.choice("ab"))
        return replace(AgentInfo("host", 5051, resources, boot_id="boot-1"), attributes=(rack,))

    def _is_connected(self, agent_id: AgentId) -> bool:
        return self.cluster.leader.state.agents.active_link(agent_id) is not None

    def _connect_all(self) -> None:
        for agent_id, info in self._agents.items():
            if not self._is_connected(agent_id):
                self.cluster.connect(agent_id, info)
        state = self.cluster.leader.state
        if self._framework_role is not None and not state.frameworks.stream_of:
            roles = (self._framework_role,)
            framework = replace(FRAMEWORK_INFO, roles=roles, failover_timeout_ms=10**9)
            self.cluster.framework_subscribes(info=framework)

    def _reachable_tasks(self) -> list[TaskId]:
        running = self.cluster.running
        return sorted(
            task for each in running if self._is_connected(each) for task in running[each]
        )

    def _send(self, fields: dict[str, Any]) -> None:
        info = parse(fields)
        assert info is not None
        self.cluster.decide(SubmitJob(info))

    def _submit(self) -> None:
        name = JobName(f"job{len(self._jobs)}")
        self._jobs[name] = draw_fields(self._random, name, list(self._jobs))
        self._send(self._jobs[name])

    def _submit_unschedulable(self, step: int) -> None:
        fields = {"name": f"never{step}", "command": ["x"], "cpus": 1, "priority": 100}
        role = self._other.choice(ROLES)
        self._send(fields | {"role": role} | self._other.choice(_UNSCHEDULABLE))

    def _resubmit(self) -> None:
        if self._jobs:
            name = self._random.choice(list(self._jobs))
            self._send(change_fields(self._random, self._jobs[name]))

    def _control(self) -> None:
        if self._jobs:
            name = self._random.choice(list(self._jobs))
            actions: list[Command] = [
                ControlJob(name, e) for e in JobAction if e is not JobAction.FORGET
            ]
            actions.append(ScaleJob(name, self._random.choice((0, 1, 4))))
            stops = [
                StopInstances(name, (0,), each) for each in (StopReason.WITHDRAWN, StopReason.MOVED)
            ]
            self.cluster.decide(self._random.choice([*actions, *stops]))

    def _set_role(self) -> None:
        choice = self._random.choice
        if choice((True, False)):
            self.cluster.set_role(
                choice(("eng", "eng/a")), limit=choice(("cpus:1", "cpus:4", "none"))
            )
        else:
            self.cluster.set_role(choice(("ml", "eng/b")), guarantee=choice(("cpus:1", "none")))

    def _end_some(self) -> None:
        if self.cluster.holds_log:
            self.cluster.release_log()  # Otherwise the agents' records lag behind the reports.
        running = self._reachable_tasks()
        for task_id in self._random.sample(running, k=self._random.randint(0, len(running))):
            self.cluster.end(task_id, state=self._random.choice(_ENDS), wait_ms=0)

    def _drain(self) -> None:
        drain = self._random.choice((None, None, Drain(None), Drain(0)))
        self.cluster.decide(DrainAgent(self._random.choice(list(self._agents)), drain))

    def _fault(self) -> None:
        cluster, agent_id = self.cluster, self._random.choice(list(self._agents))
        cluster.release_log()
        match self._random.randrange(5):
            case 0 if self._is_connected(agent_id):
                cluster.disconnect(agent_id)
            case 1 if self._is_connected(agent_id):
                self._drop_newest_task(agent_id)
            case 2:
                cluster.elect(self._random.choice(("m1", "m2")))
                self._connect_all()
            case _:
                self._connect_all()

    def _drop_newest_task(self, agent_id: AgentId) -> None:
        """Report a task as never started, as an agent does that is stopped during its launch."""
        cluster = self.cluster
        for task_id in sorted(cluster.running[agent_id])[-1:]:
            task = cluster.registry.tasks.get(TaskKey(JOBS, task_id))
            if task is not None and task.latest is None:
                cluster.count_start(task_id, -1)
                update = cluster.ended(task_id, TaskState.DROPPED, agent_id)
                cluster.report_from(agent_id, replace(update, reason=StatusReason.AGENT_RESTARTED))


class RandomServiceRun(RandomRun):
    """Updates, restarts and scales two services under the same faults, often on a full cluster."""

    def check_rollouts_end(self) -> None:
        """Repair nothing: every rollout must end, at the latest by its deadline."""
        for _ in range(200):
            if not invariants.list_rollouts(self.cluster.registry):
                return
            # A deadline does not expire while the leader suspects a partition.
            if self.cluster.leader.state.brake.is_reported:
                self.cluster.feed(ev.BrakeReleased())
            self._settle(1_000)
        raise invariants.Violation(
            f"rollouts end: {invariants.list_rollouts(self.cluster.registry)}"
        )

    def check_moves_end(self) -> None:
        """Return all agents and finish the batch jobs. The services must then come to rest."""
        cluster = self.cluster
        self._connect_all()
        for agent_id in self._agents:
            cluster.decide(DrainAgent(agent_id, None))
        for name in sorted(self._jobs.keys() - SERVICES):
            cluster.decide(ControlJob(name, JobAction.CANCEL))
        quiet_steps = 0
        for _ in range(100):
            self._settle(500)
            instances = (
                instance
                for name in SERVICES
                for instance in cluster.registry.jobs.instances.get(name, {}).values()
            )
            is_moving = any(instance.is_spreading for instance in instances)
            quiet_steps = 0 if is_moving else quiet_steps + 1
            if quiet_steps == 10:
                return
        raise invariants.Violation("spreading: the moves never end")

    def _submit(self) -> None:
        self.cluster.decide(draw_service_command(self._random, self._jobs))

    def _resubmit(self) -> None:
        self._submit()

    def _control(self) -> None:
        move = StopInstances(self._random.choice(SERVICES), (0,), StopReason.MOVED)
        self.cluster.decide(move)

    def _fault(self) -> None:
        if self._random.random() < 0.25:
            self._cut_power(self._random.choice(list(self._agents)))
        else:
            super()._fault()

    def _cut_power(self, agent_id: AgentId) -> None:
        """Turn a machine off. When its agent connects again, it has no tasks."""
        cluster = self.cluster
        cluster.release_log()
        if self._is_connected(agent_id):
            cluster.disconnect(agent_id)
        cluster.running[agent_id].clear()
        self._agents[agent_id] = replace(self._agents[agent_id], boot_id=f"boot-{cluster.now_ms}")

    def _end_some(self) -> None:
        """End few tasks, so that some updates succeed."""
        self.cluster.release_log()
        for task_id in self._reachable_tasks():
            if self._random.random() < 0.15:
                self.cluster.end(task_id, state=self._random.choice(_ENDS[4:]), wait_ms=0)


class RandomVolumeRun(RandomServiceRun):
    """One service shares named volumes with batch jobs, and a user sometimes gives one up."""

    def _submit(self) -> None:
        self.cluster.decide(draw_service_command(self._random, self._jobs, has_volumes=True))

    def _control(self) -> None:
        volumes = list(self.cluster.registry.job_volumes.values())
        if volumes and self._random.random() < 0.5:
            volume = self._random.choice(volumes)
            self.cluster.decide(DeleteVolume(volume.key, volume.agent_id, volume.held.fence))
        else:
            super()._control()


def check_isolation(alone: History, beside: History) -> None:
    """Check that unschedulable jobs have changed no start, except for the time of a retry.

    A retry joins the queue with the next tick, or earlier if the leader happens to read its job.
    Once that has moved one into another step, the runs are no longer comparable.
    """
    for one, other in zip(alone, beside, strict=True):
        if one != other:
            moved = dict(one).keys() ^ dict(other).keys()
            has_moved_retry = any(not task_id.endswith(".0") for task_id in moved)
            invariants.require(has_moved_retry, "isolation", "unschedulable jobs changed a start")
            return


def place_beside_rivals(seed: int, *, rivals: int) -> list[list[tuple[TaskId, AgentId]]]:
    """Return where jobs that spread and fail run after each step, while other roles wait.

    The rivals are in the queue, since they wait for a license that is in use. The run ends before
    they have waited long enough for a reservation, which may change placements.
    """
    random, cluster = Random(seed), CheckedCluster()
    for number in range(random.randint(2, AGENTS)):
        cluster.connect(f"a{number}", an_agent(cpus=random.randint(1, 4)))
    # On this large agent a job starts in one iteration, so its instances are numbered alike.
    licensed = resources_from_text("cpus:1000;mem:1000000;license:1")
    rack = Attribute(name="rack", text="licensed")
    cluster.connect("licensed", replace(an_agent(), resources=licensed, attributes=(rack,)))
    for number, role in enumerate(ROLES[: 1 + rivals]):
        cluster.decide(SubmitJob(_needing_license(f"rival{number}", role)))
        cluster.wait(0 if number else 100)
    history = []
    for step in range(6):
        if step < 3:
            kind = random.choice(({"service": True}, {"retries": "always"}))
            fields = {"strategy": "spread", "constraints": ["rack!=licensed"], **kind}
            cluster.submit(name=f"job{step}", count=random.randint(2, 4), **fields)
        own = [task_id for task_id in cluster.all_running if task_id.startswith("job")]
        failed = random.sample(own, k=min(len(own), random.randint(0, 2)))
        cluster.end(*failed, state=TaskState.FAILED, wait_ms=1_100)
        history.append(sorted((t, agent) for agent, on in cluster.running.items() for t in on))
    assert len(cluster.leader.state.jobs.queue.roles) >= rivals
    return history


def _needing_license(name: str, role: str) -> JobInfo:
    fields = {"command": ["x"], "cpus": 0.5, "memory": 1, "resources": "license:1"}
    info = parse(fields | {"name": name, "role": role})
    assert info is not None
    return info
