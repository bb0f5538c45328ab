"""A leader whose agents have incarnations, and whose machines reboot, stop and get cloned."""

from dataclasses import dataclass
from typing import Any, TypeVar

from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO
from tests.harness.leader.pool_cluster import PoolCluster
from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.registry.jobs.attempts import Attempt
from trimast.master.registry.records import AgentRecord
from trimast.model.agent import AgentInfo, HeldTask, Incarnation, inventory_digest
from trimast.model.agent_link import Hello, Inventory, LinkId
from trimast.model.ids import JOBS, JobName, TaskId
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

CommandT = TypeVar("CommandT")
FIRST = Incarnation("first", "machine")
REBOOTED = Incarnation("rebooted", "machine", ("first",))
CLONE = Incarnation("clone", "another machine", ("first",))


@dataclass
class MachineCluster(PoolCluster):
    """The methods concern the agent `AGENT`. Its automatic pongs repeat no probe.

    Attributes:
        hellos: The number of hellos, which also numbers their links.
    """

    hellos: int = 0

    def hello(
        self, incarnation: Incarnation = FIRST, info: AgentInfo = AGENT_INFO, **fields: Any
    ) -> list[LeaderEffect]:
        """Open a new link, and send a hello and an inventory."""
        self.hellos += 1
        self._links[self.newest_link] = AGENT
        tasks = self.running.setdefault(AGENT, {})
        held = tuple(HeldTask(JOBS, task_id, fence) for task_id, fence in tasks.items())
        hello = Hello(self.newest_link, AGENT, info, inventory_digest(held), 0)
        effects = self.feed(replace(hello, incarnation=incarnation, **fields))
        return effects + self.feed(Inventory(self.newest_link, held))

    def reconnect(
        self, incarnation: Incarnation = FIRST, info: AgentInfo = AGENT_INFO
    ) -> list[LeaderEffect]:
        self.disconnect(AGENT)
        return self.hello(incarnation, info)

    def lose(self, task_id: str = "job.0.0", **fields: Any) -> None:
        """Report that a task has ended with its agent, unless the fields say otherwise."""
        update = self.ended(TaskId(task_id), TaskState.LOST, AGENT)
        update = replace(update, reason=StatusReason.AGENT_RESTARTED)
        self.report_from(AGENT, replace(update, **fields))

    def keep_old_rules(self) -> None:
        """Behave as if one master still ran release 1.0."""
        self.registry.rules_version = 1
        del self.leader.state.due_ms[PeriodicTask.ADOPT_RULES]

    def committed(self, kind: type[CommandT]) -> list[CommandT]:
        return [entry.command for entry in self.log if isinstance(entry.command, kind)]

    def latest_attempt(self) -> Attempt:
        attempt = self.registry.jobs.attempts.latest(JobName("job"), 0)
        assert attempt is not None
        return attempt

    def record(self) -> AgentRecord:
        return self.registry.agents[AGENT]

    @property
    def newest_link(self) -> LinkId:
        return LinkId(self.hellos)

    @property
    def current_link(self) -> LinkId:
        return self._link_of(AGENT)


def with_job(**fields: Any) -> MachineCluster:
    """Return a cluster whose only agent runs the job `job`, in its first incarnation."""
    cluster = MachineCluster()
    cluster.hello()
    cluster.submit(**fields)
    return cluster
