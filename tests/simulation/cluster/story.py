"""One simulated run: masters, agents and a framework; faults at first, and none at the end."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from random import Random

from tests.simulation.cluster.agent_actor import AgentActor
from tests.simulation.cluster.bugs import Bugs, no_bugs
from tests.simulation.cluster.framework_actor import FrameworkActor
from tests.simulation.cluster.masters import ActiveLeader, Masters
from tests.simulation.cluster.processes import Launch
from tests.simulation.cluster.world import Pipe, World
from trimast.master.leader import effects as fx
from trimast.master.leader.events import AgentDisconnected, FrameworkDisconnected, StreamDrained
from trimast.master.leader.presence import StreamId
from trimast.master.mesos.scheduler_codec import error_event, event_from_call, event_from_effect
from trimast.master.server.agent_service import event_from_message, messages_from_orders
from trimast.model.agent_link import AgentRejected, LinkId, Order
from trimast.model.ids import FrameworkId
from trimast.model.resources import Resources
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.protos.trimast.v1 import agent_link_pb2

TOTAL = Resources.of({"cpus": 4_000, "mem": 4_096_000}, {"ports": [(1, 9)]})
TROUBLE_MS = 25_000
PEACE_MS = 60_000
"""The time after the last fault in which all work must finish."""
IDLE_MS = 6_000
"""How long a run continues without work. It exceeds the timeouts of agents, offers and reports."""
TRANSFER_AFTER_MS = 1_000
"""The time after the last fault in which users release the jobs that were set aside."""
MASTER_INFO = mesos_pb2.MasterInfo(id="m", ip=0, port=1)


@dataclass(eq=False, slots=True)
class Connection:
    """A connection between one leader and one agent or framework."""

    leader: ActiveLeader
    number: int
    down: Pipe
    up: Pipe
    actor: AgentActor | FrameworkActor
    actor_number: int = 0


@dataclass(slots=True)
class Story:
    seed: int
    bugs: Bugs = field(default_factory=no_bugs)
    world: World = field(init=False)
    masters: Masters = field(init=False)
    agents: list[AgentActor] = field(init=False)
    framework: FrameworkActor = field(init=False)
    connections: dict[int, Connection] = field(default_factory=dict)
    elections: int = 0
    deposed_unaware: int = 0
    cuts: int = 0
    partitioned: list[AgentActor] = field(default_factory=list)
    """Agents that reach nobody."""
    _numbers: int = 0
    _checked: dict[Hashable, tuple[object, ...]] = field(default_factory=dict)

    def tell(self) -> Story:
        self.begin()
        end_ms = self.world.now_ms + TROUBLE_MS
        self._trouble_until(end_ms)
        self.world.run_until(end_ms)
        self._make_peace()
        self.world.after(TRANSFER_AFTER_MS, self._replace_stuck_leader)
        self._run_until_idle()
        return self

    def begin(self) -> None:
        """Connect everybody, before the first fault."""
        random = Random(self.seed)
        self.world = World(random)
        self.masters = self._some_masters()
        self.agents = self._some_agents()
        self.framework = self._a_framework()
        self.world.check = self._check
        self.masters.elect()
        self._dial_framework(self.framework)

    def until(self, condition: Callable[[], object], within_ms: int = 20_000) -> None:
        end_ms = self.world.now_ms + within_ms
        while not condition():
            assert self.world.now_ms < end_ms, f"seed {self.seed}: not within {within_ms} ms"
            self.wait(10)

    def wait(self, for_ms: int) -> None:
        self.world.run_until(self.world.now_ms + for_ms)

    def _run_until_idle(self) -> None:
        """Run until there has been no work for `IDLE_MS`, but no longer than `PEACE_MS`."""
        end_ms = self.world.now_ms + PEACE_MS
        busy_ms = self.world.now_ms
        while self.world.now_ms < min(end_ms, busy_ms + IDLE_MS):
            self.wait(100)
            if self._has_work():
                busy_ms = self.world.now_ms

    def _has_work(self) -> bool:
        registry = self.masters.registry_log.state
        if registry.tasks or registry.operations or not self.framework.is_content:
            return True
        if any(agent.has_work for agent in self.agents):
            return True
        return self._has_open_jobs()

    def _has_open_jobs(self) -> bool:
        jobs = self.masters.registry_log.state.jobs.records.values()
        return any(job.ended_at_ms is None for job in jobs)

    def _some_masters(self) -> Masters:
        return Masters(self.world, self, bugs=self.bugs)

    def _some_agents(self) -> list[AgentActor]:
        return [AgentActor(self.world, f"host-{n}", TOTAL, self._dial_agent) for n in (1, 2)]

    def _a_framework(self) -> FrameworkActor:
        return FrameworkActor(self.world, FrameworkId("f1"), wanted=25, dial=self._dial_framework)

    # Faults

    def _trouble_until(self, end_ms: int) -> None:
        def strike() -> None:
            if self.world.now_ms >= end_ms:
                return
            kind = self.world.random.choice(
                ["depose", "depose", "cut", "cut", "cut", "wake", "crash", "crash"]
            )
            if kind == "depose":
                self._depose()
            elif kind == "cut" and self.connections:
                self.cuts += 1
                self._cut(self.world.random.choice(list(self.connections.values())))
            elif kind == "wake":
                self._wake_deposed()
            elif kind == "crash":
                self._crash(self.world.random.choice(self.agents))
            self.world.after(self.world.random.randint(100, 3_000), strike)

        self.world.after(self.world.random.randint(500, 2_000), strike)

    def _depose(self) -> None:
        """Elect another leader, because the leader died or is partitioned and does not know it."""
        leader = self.masters.newest
        if self.masters.electing or leader is None:
            return
        self.elections += 1
        if self.world.random.random() < 0.5:
            self.masters.end(leader)
        else:
            self.deposed_unaware += 1
        self.world.after(self.world.random.randint(1, 900), self.masters.elect)

    def _crash(self, agent: AgentActor, tries: int = 200) -> None:
        """Crash an agent while it writes its journal, and restart it. Its processes continue."""
        if not agent.is_up:
            return
        if not agent.is_writing and tries:
            self.world.after(5, lambda: self._crash(agent, tries - 1))
            return
        self.crash(agent)
        self.world.after(self.world.random.randint(20, 5_000), agent.begin)

    def crash(self, agent: AgentActor) -> None:
        self.cut_links_of(agent)
        agent.crash()

    def cut_links_of(self, agent: AgentActor) -> None:
        for connection in [c for c in self.connections.values() if c.actor is agent]:
            self._cut(connection)

    def _wake_deposed(self) -> None:
        """Tell deposed leaders that they are deposed."""
        for leader in self.masters.takeovers[:-1]:
            self.masters.end(leader)

    def _make_peace(self) -> None:
        """End all faults: the quorum deposes every other leader for good."""
        self.bugs.share = 0
        self._wake_deposed()
        self.world.after(500, self._make_peace)
        newest = self.masters.newest
        if not self.masters.electing and (newest is None or newest.is_over):
            self.masters.elect()

    def _replace_stuck_leader(self) -> None:
        """Transfer the leadership, as the runbook advises, if the leader still refuses a command.

        No release helps if the command that raised has no job, or if the hold has raised too.
        """
        leader = self.masters.newest
        if leader is not None and leader.leader.state.failures.refusals:
            self.masters.end(leader)

    # Connections

    def _leader_for(self, epoch_min: int) -> ActiveLeader | None:
        """A master that claims to lead; sometimes a deposed one."""
        alive = [r for r in self.masters.takeovers if not r.is_over and r.epoch >= epoch_min]
        if not alive:
            return None
        return self.world.random.choice(alive) if self.world.random.random() < 0.2 else alive[-1]

    def _dial_agent(self, agent: AgentActor, epoch_min: int) -> None:
        life = agent.crashes

        def try_it() -> None:
            if life != agent.crashes:
                return
            leader = self._leader_for(epoch_min)
            if leader is None or agent in self.partitioned:
                self.world.after(100, try_it)
                return
            _, connection = self._connect(leader, agent)
            self._open_link(connection, agent)

        self.world.after(self.world.random.randint(1, 100), try_it)

    def _open_link(self, connection: Connection, agent: AgentActor) -> None:
        link_id = LinkId(connection.number)

        def to_master(data: bytes) -> None:
            message = agent_link_pb2.AgentMessage.FromString(data)
            self.masters.feed(connection.leader, event_from_message(link_id, message))

        connection.up.deliver = to_master
        connection.down.deliver = lambda data: agent.hears(LinkId(connection.actor_number), data)
        connection.actor_number = agent.linked(connection.up)

    def _dial_framework(self, framework: FrameworkActor) -> None:
        def try_it() -> None:
            leader = self._leader_for(0)
            if leader is None:
                self.world.after(100, try_it)
                return
            number, connection = self._connect(leader, framework)
            stream_id = StreamId(number)

            def to_master(data: bytes) -> None:
                call = scheduler_pb2.Call.FromString(data)
                event = event_from_call(stream_id, call)
                assert event is not None
                self.masters.feed(leader, event)

            connection.up.deliver = to_master
            connection.down.deliver = framework.hears
            framework.linked(connection.up)

        self.world.after(self.world.random.randint(1, 100), try_it)

    def _connect(
        self, leader: ActiveLeader, actor: AgentActor | FrameworkActor
    ) -> tuple[int, Connection]:
        self._numbers += 1
        down = Pipe(self.world, lambda _: None)
        up = Pipe(self.world, lambda _: None)
        connection = Connection(leader, self._numbers, down, up, actor)
        self.connections[self._numbers] = connection
        return self._numbers, connection

    def _cut(self, connection: Connection) -> None:
        """Close a connection. Messages in transit are lost, and each side notices after a delay."""
        if self.connections.pop(connection.number, None) is None:
            return
        connection.up.is_cut = connection.down.is_cut = True
        actor, number = connection.actor, connection.number

        def actor_notices() -> None:
            if isinstance(actor, AgentActor):
                if actor.is_up:
                    actor.unlinked(LinkId(connection.actor_number))
            elif actor.up is connection.up:
                actor.unlinked()

        def master_notices() -> None:
            if isinstance(actor, AgentActor):
                self.masters.feed(connection.leader, AgentDisconnected(LinkId(number)))
            else:
                self.masters.feed(connection.leader, FrameworkDisconnected(StreamId(number)))

        self.world.after(self.world.random.randint(0, 300), actor_notices)
        self.world.after(self.world.random.randint(0, 300), master_notices)

    # The endpoints of the masters

    def perform(self, leader: ActiveLeader, effect: fx.LeaderEffect) -> None:
        match effect:
            case fx.SendOrder(link_id, order):
                self._order(leader, link_id, order)
                if isinstance(order, AgentRejected):
                    self._close(link_id)
            case fx.CloseAgentLink():
                self._close(effect.link_id)
            case fx.CloseFrameworkStream():
                self._tell(effect.stream_id, error_event(effect.error))
                self._close(effect.stream_id)
            case (
                fx.SendUpdate()
                | fx.SendOperationUpdate()
                | fx.SendOffers()
                | fx.RescindOffer()
                | fx.SendHeartbeat()
                | fx.ConfirmSubscription()
                | fx.AnnounceAgentFailure()
            ):
                event = event_from_effect(effect, heartbeat_s=1.0, master=MASTER_INFO)
                self._tell(effect.stream_id, event)
            case fx.NotifyWhenDrained(stream_id):
                read = StreamDrained(stream_id)
                delay_ms = self.world.random.randint(1, 200)
                self.world.after(delay_ms, lambda: self.masters.feed(leader, read))
            case _:
                pass

    def end(self, leader: ActiveLeader) -> None:
        for connection in [c for c in self.connections.values() if c.leader is leader]:
            self._cut(connection)

    def _order(self, leader: ActiveLeader, number: int, order: Order) -> None:
        connection = self.connections.get(number)
        if connection is None:
            return
        for message in messages_from_orders([order], epoch=leader.epoch):
            connection.down.send(message.SerializeToString())

    def _tell(self, number: int, event: scheduler_pb2.Event) -> None:
        connection = self.connections.get(number)
        if connection is not None:
            connection.down.send(event.SerializeToString())

    def _close(self, number: int) -> None:
        connection = self.connections.get(number)
        if connection is not None:
            # After earlier messages have arrived.
            self.world.after(50, lambda: self._cut(connection))

    # Invariants

    def _check(self) -> None:
        for agent in self.agents:
            while agent.processes.unchecked_starts:
                self._check_start(agent, agent.processes.unchecked_starts.pop())
        registry = self.masters.registry_log.state
        if self._is_news("log", len(self.masters.committed)):
            for agent_id in registry.agents:
                used = registry.used_on(agent_id)
                total = registry.total_on(agent_id)
                assert total.covers(used), f"seed {self.seed}: overcommitted (O1)"
        newest = self.masters.newest
        if newest is not None and not self.masters.electing:
            for account in newest.leader.state.ledger.accounts.values():
                sums = account.free, account.offered, account.promised, account.used, account.total
                if self._checked.get(id(account)) != sums:
                    self._checked[id(account)] = sums
                    account.assert_balanced()

    def _check_start(self, agent: AgentActor, launch: Launch) -> None:
        times = agent.processes.starts[launch]
        assert times == 1, f"seed {self.seed}: {launch} was started {times} times (T2)"
        held = agent.processes.held
        assert agent.total.covers(held), f"seed {self.seed}: {agent.name} is overfull (O2)"

    def _is_news(self, subject: Hashable, *values: object) -> bool:
        """Whether they have changed since the last check: most events change nothing."""
        if self._checked.get(subject) == values:
            return False
        self._checked[subject] = values
        return True
