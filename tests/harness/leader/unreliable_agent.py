"""An agent's side of the link to the leader, with the faults of its process and its machine."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from msgspec.structs import replace

from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.led_cluster import a_report
from trimast.master.leader import events as ev
from trimast.model import agent_link as wire
from trimast.model.agent import HeldTask, Incarnation, inventory_digest
from trimast.model.agent_link import LinkId
from trimast.model.attributes import attributes_from_text
from trimast.model.ids import AgentId, TaskId
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState

PROBE: Final = "probe"
"""Tasks whose id begins with this finish at once. All others run until they are killed."""
_LARGE: Final = an_agent(cpus=1_000, mem_mib=1_000_000)
_SMALL: Final = an_agent(cpus=0.5, mem_mib=1_000_000)


class Defect(Enum):
    """A fault that lasts until it is repaired, also across restarts."""

    DOWN = auto()
    FROZEN = auto()
    STALLED = auto()
    SHORT_OF_SPACE = auto()
    STOPPING = auto()
    SHRUNK = auto()
    NO_INVENTORY = auto()
    """It answers pings, but never finishes its handshake."""
    FUTURE_EPOCH = auto()
    FOREIGN = auto()
    LOG_OVERLOADED = auto()
    """The log has no room for its admission."""
    NOT_ALLOWED = auto()
    """The registry refuses its admission, as after the revocation of its key."""


@dataclass
class UnreliableAgent:
    """Follows the orders of a leader as far as its defects allow.

    Attributes:
        send: Passes a message to the leader. The response arrives after the call has returned.
        has_greeted: Whether it has sent a hello on its link, as opposed to waiting in standby.
        is_copy: Whether it was refused as the copy of another machine, and has exited.
    """

    agent_id: AgentId
    incarnation: Incarnation
    send: Callable[[ev.LeaderEvent], None]
    link_ids: Iterator[int]
    defects: set[Defect] = field(default_factory=set)
    tasks: dict[TaskId, HeldTask] = field(default_factory=dict)
    unconfirmed: list[StatusUpdate] = field(default_factory=list)
    link_id: LinkId | None = None
    has_greeted: bool = False
    is_copy: bool = False

    def connect(self, *, in_standby: bool = False) -> None:
        if self.link_id is not None or self.is_copy or self.defects & {Defect.DOWN, Defect.FROZEN}:
            return
        self.link_id = LinkId(next(self.link_ids))
        self.has_greeted = False
        if in_standby:
            self.send(ev.AgentsStandingBy((self._make_hello(),)))
        else:
            self.greet()

    def greet(self) -> None:
        if not self.has_greeted and Defect.FROZEN not in self.defects:
            self.has_greeted = True
            self.send(self._make_hello())

    def abandon_link(self) -> None:
        """Give up the link in a way that the leader does not notice."""
        self.link_id = None

    def crash(self) -> None:
        if self.link_id is not None:
            self.send(ev.AgentDisconnected(self.link_id))
        self.link_id = None

    def exit_gracefully(self) -> None:
        if self.link_id is not None and Defect.FROZEN not in self.defects:
            self.send(wire.Goodbye(self.link_id))
        self.crash()

    def lose_power(self) -> None:
        self.abandon_link()
        self.tasks.clear()
        self.unconfirmed.clear()
        self.incarnation = self._derive_incarnation(self.incarnation.machine)

    def clone(self) -> UnreliableAgent:
        incarnation = self._derive_incarnation(f"machine-{next(self.link_ids)}")
        return UnreliableAgent(self.agent_id, incarnation, self.send, self.link_ids)

    def toggle(self, defect: Defect) -> None:
        """Add or repair a defect. Most changes take a restart of the agent."""
        self.defects ^= {defect}
        is_present = defect in self.defects
        if self.link_id is None or Defect.FROZEN in self.defects:
            return
        if not self.has_greeted and defect is not Defect.DOWN:
            self.greet()
        elif defect is Defect.STALLED:
            self.send(wire.Stall(self.link_id, self._stall))
        elif defect is Defect.SHORT_OF_SPACE:
            self.send(wire.DiskSpace(self.link_id, is_present))
        elif defect is Defect.STOPPING and is_present:
            self.send(wire.StopAnnounced(self.link_id))
        else:
            self.crash()

    def on_order(self, order: wire.Order) -> None:
        assert self.link_id is not None
        if Defect.FROZEN in self.defects:
            return
        match order:
            case wire.AgentRejected():
                self.is_copy = order.is_copy
            case wire.Ping():
                self.send(wire.Pong(self.link_id, probe=order.probe))
            case _ if Defect.NO_INVENTORY in self.defects:
                pass
            case wire.Welcome():
                if order.send_inventory:
                    self.send(wire.Inventory(self.link_id, tuple(self.tasks.values())))
                if self.unconfirmed:
                    self.send(wire.StatusReports(self.link_id, tuple(self.unconfirmed)))
            case wire.RunTask() if order.task.task_id not in self.tasks:
                task_id = order.task.task_id
                self.tasks[task_id] = HeldTask(order.framework_id, task_id, order.fence)
                self._report(task_id, TaskState.RUNNING)
                if task_id.startswith(PROBE):
                    self._report(task_id, TaskState.FINISHED)
            case wire.KillTask() if order.task_id in self.tasks:
                self._report(order.task_id, TaskState.KILLED)
            case wire.ReportsTaken():
                for report in [r for r in self.unconfirmed if r.uuid in order.uuids]:
                    self.unconfirmed.remove(report)
                    if report.state.is_terminal:
                        self.tasks.pop(report.task_id, None)
            case wire.VerifyResults():
                self.send(wire.ResultsVerified(self.link_id, ()))
            case _:
                pass

    def _report(self, task_id: TaskId, state: TaskState) -> None:
        assert self.link_id is not None
        task = self.tasks[task_id]
        report = a_report(
            state,
            sequence=2 if state.is_terminal else 1,
            fence=task.fence,
            task_id=task_id,
            agent_id=self.agent_id,
            framework_id=task.framework_id,
        )
        report = replace(report, uuid=next(self.link_ids).to_bytes(16, "big"))
        self.unconfirmed.append(report)
        self.send(wire.StatusReports(self.link_id, (report,)))

    def _derive_incarnation(self, machine: str) -> Incarnation:
        ancestors = (self.incarnation.id, *self.incarnation.ancestors)
        return Incarnation(f"boot-{next(self.link_ids)}", machine, ancestors)

    @property
    def _stall(self) -> str:
        return "its disk hangs" if Defect.STALLED in self.defects else ""

    def _make_hello(self) -> wire.Hello:
        assert self.link_id is not None
        attributes = attributes_from_text(f"name:{self.agent_id}")
        info = _SMALL if Defect.SHRUNK in self.defects else _LARGE
        info = replace(info, hostname=self.agent_id, attributes=attributes)
        if self.defects & {Defect.LOG_OVERLOADED, Defect.NOT_ALLOWED}:
            info = replace(info, http_port=5052)  # Only a changed agent needs an admission.
        hello = wire.Hello(
            self.link_id,
            self.agent_id,
            info,
            inventory_digest(self.tasks.values()),
            epoch_seen=1_000 if Defect.FUTURE_EPOCH in self.defects else 0,
            is_short_of_space=Defect.SHORT_OF_SPACE in self.defects,
            stall=self._stall,
            incarnation=self.incarnation,
            is_stopping=Defect.STOPPING in self.defects,
        )
        if Defect.NO_INVENTORY in self.defects:
            hello = replace(hello, digest=b"other tasks")
        if Defect.FOREIGN in self.defects:
            hello = replace(hello, epoch_seen=1, incarnation=Incarnation("foreign", "foreign"))
        return hello
