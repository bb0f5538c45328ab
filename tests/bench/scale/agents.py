"""Simulates many agents in one process: `python -m tests.bench.scale.agents --masters …`.

Each agent has its own gRPC connection and speaks the real protocol
(protos/trimast/v1/agent_link.proto), but runs nothing: it reports each task as RUNNING at once. All
agents share one search for the leader, which makes the simulation cheaper. With `--own-lookups`
each agent searches by itself and waits at a follower for the next leader, as real agents do. Then
masters receive thousands of calls during an election.
"""

import argparse
import asyncio
import hashlib
import os
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Any, Final

import grpc.aio

from protos.mesos.v1 import mesos_pb2
from protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc
from tests.bench.crowded import FRAMEWORKS, agent_id_of, agent_info, held_by
from tests.bench.scale.figures import publish
from tests.bench.scale.links import FollowerLink, credentials_in
from trimast.mesos.codecs.agents import agent_info_to_proto
from trimast.model.backoff import retry_delay_ms
from trimast.model.ids import FrameworkId, TaskId
from trimast.net.failover import OVERDUE_INTERVALS, QUERY_TIMEOUT_S, wait_for_later_epoch
from trimast.net.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.net.open_files import raise_open_files_limit

FIRST_WAIT_MS: Final = 50
MOST_WAIT_MS: Final = 2_000
FIRST_PING_S: Final = 5.0
"""Timeout for the first message of a leader. Later ones contain the interval of pings."""

Key = tuple[FrameworkId, TaskId]
Message = agent_link_pb2.AgentMessage
Order = agent_link_pb2.MasterMessage
Call = grpc.aio.StreamStreamCall[Message, Order]


class Leaders:
    """One search for the leader, shared by all agents."""

    def __init__(self, masters: list[str], random: Random) -> None:
        self.finder = LeaderFinder(masters, random=random)
        self._lock = asyncio.Lock()
        self._latest: LeaderAddress | None = None

    async def find(self) -> LeaderAddress:
        async with self._lock:
            if self._latest is None:
                self._latest = await self.finder.find()
            return self._latest

    def doubt(self, leader: LeaderAddress) -> None:
        """Search again, because a link to `leader` has closed."""
        if self._latest is leader:
            self._latest = None

    async def successor(self, epoch: int) -> LeaderAddress | None:
        """The leader of a later epoch, if one is found soon."""
        try:
            found = await self.finder.find(QUERY_TIMEOUT_S, epoch_min=epoch + 1)
        except NoLeader:
            return None
        async with self._lock:
            self._latest = found
        return found


class Totals:
    """Totals of all agents of this process.

    Attributes:
        linked: number of agents that are registered with the leader of each epoch.
        complete_s: since when all agents are connected, monotonic; None if one is not.
        started: tasks that ran.
        doubled: tasks that were sent again with another fence.
        killed: orders to kill a task.
        links_lost: reasons why links were closed.
    """

    def __init__(self, agents: int) -> None:
        self.agents = agents
        self.linked: Counter[int] = Counter()
        self.complete_s: float | None = None
        self.started = 0
        self.doubled = 0
        self.killed = 0
        self.links_lost: Counter[str] = Counter()

    def link(self, epoch: int) -> None:
        self.linked[epoch] += 1
        if self.linked[epoch] == self.agents:
            self.complete_s = time.monotonic()

    def unlink(self, epoch: int) -> None:
        self.linked[epoch] -= 1
        self.complete_s = None

    def figures(self) -> dict[str, Any]:
        return {
            "linked": +self.linked,
            "complete_s": self.complete_s,
            "started": self.started,
            "doubled": self.doubled,
            "killed": self.killed,
            "links_lost": self.links_lost,
        }


class Agent:
    """
    Args:
        held: tasks that run already, with their fences.
        finish_after_s: duration of each task; None forever.
    """

    def __init__(
        self,
        number: int,
        agent_id: str,
        held: dict[Key, int],
        totals: Totals,
        leaders: Leaders,
        random: Random,
        finish_after_s: float | None,
        *,
        has_own_lookups: bool,
        credentials: grpc.ChannelCredentials | None = None,
    ) -> None:
        self._info = agent_info(number)
        self._agent_id = agent_id
        self._held = held
        self._sequences: dict[Key, int] = {}
        self._untaken: dict[bytes, agent_link_pb2.StatusReport] = {}
        self._totals = totals
        self._leaders = leaders
        self._random = random
        self._finish_after_s = finish_after_s
        self._has_own_lookups = has_own_lookups
        self._epoch_seen = 0
        self._failures = 0
        self._follower = FollowerLink(credentials, random)
        self._call: Call | None = None
        self._writing = asyncio.Lock()
        self._finishing: set[asyncio.Task[None]] = set()
        self._leader_epoch = 0
        self._heard_s = 0.0
        self._ping_s = FIRST_PING_S

    async def live(self) -> None:
        while True:
            if self._failures:
                wait_ms = retry_delay_ms(
                    self._failures - 1, self._random, first_ms=FIRST_WAIT_MS, max_ms=MOST_WAIT_MS
                )
                await asyncio.sleep(wait_ms / 1000)
            leader = await self._leaders.find()
            self._failures += 1
            async with self._follower.channel_to(leader.grpc) as channel:
                self._follower.watch(leader, self._leaders.finder.addresses)
                connect = agent_link_pb2_grpc.AgentLinkStub(channel).Connect
                self._leader_epoch = leader.epoch
                call = connect()
                waiting = asyncio.create_task(self._wait_for_successor(leader, call))
                why = await self._hold(call)
                waiting.cancel()
            self._totals.links_lost[why] += 1
            self._leaders.doubt(leader)

    async def _wait_for_successor(self, leader: LeaderAddress, call: Call) -> None:
        if self._has_own_lookups:
            await wait_for_later_epoch(self._leaders.finder, leader)
            call.cancel()

    def silent_epoch(self, now_s: float) -> int | None:
        """The epoch of the leader, if its heartbeat is overdue."""
        due_s = self._heard_s + self._ping_s * OVERDUE_INTERVALS
        is_silent = self._call is not None and now_s > due_s
        return self._leader_epoch if is_silent else None

    def leave(self, epoch: int) -> None:
        """Disconnect from the leader of `epoch`, if the agent is still connected to it."""
        if self._call is not None and self._leader_epoch == epoch:
            self._call.cancel()

    async def _hold(self, call: Call) -> str:
        """Serve one link until it closes. Returns the reason."""
        linked_epoch = 0
        self._call, self._heard_s, self._ping_s = call, time.monotonic(), FIRST_PING_S
        try:
            await call.write(self._hello())
            async for message in call:
                self._heard_s = time.monotonic()
                self._epoch_seen = message.epoch
                if message.HasField("welcome") and not linked_epoch:
                    linked_epoch = message.epoch
                    self._failures = 0
                    self._ping_s = message.welcome.ping_ms / 1000
                    self._agent_id = message.welcome.agent_id
                    self._totals.link(linked_epoch)
                await self._obey(message)
            return "ended by the master"
        except grpc.aio.AioRpcError as error:
            return f"{error.code().name}: {error.details()}"[:200]
        except asyncio.InvalidStateError:
            return str((await call.code()).name)
        except asyncio.CancelledError:
            if not call.cancelled():
                raise
            return "SILENT"
        finally:
            self._call = None
            call.cancel()
            if linked_epoch:
                self._totals.unlink(linked_epoch)

    async def _obey(self, message: Order) -> None:
        kind = message.WhichOneof("what")
        if kind == "welcome":
            if message.welcome.send_inventory:
                await self._say(self._inventory())
            await self._report(self._untaken.values())
        elif kind == "run":
            await self._run(message.run.tasks)
        elif kind == "taken":
            for uuid in message.taken.uuids:
                self._untaken.pop(uuid, None)
        elif kind == "ping":
            self._ping_s = message.ping.next_ms / 1000 or self._ping_s
            await self._say(Message(pong=agent_link_pb2.Pong()))
        elif kind == "kill":
            self._totals.killed += len(message.kill.tasks)
            keys = [(FrameworkId(t.framework_id), TaskId(t.task_id)) for t in message.kill.tasks]
            await self._end(keys, mesos_pb2.TASK_KILLED)

    async def _run(self, tasks: Iterable[agent_link_pb2.RunTask]) -> None:
        reports, begun = [], []
        for task in tasks:
            key = FrameworkId(task.framework_id), TaskId(task.task.task_id.value)
            if key in self._held:
                self._totals.doubled += self._held[key] != task.fence
                continue
            self._held[key] = task.fence
            self._sequences[key] = 0
            begun.append(key)
            reports.append(self._new_report(key, mesos_pb2.TASK_STARTING))
            reports.append(self._new_report(key, mesos_pb2.TASK_RUNNING))
        self._totals.started += len(begun)
        await self._report(reports)
        if self._finish_after_s is not None and begun:
            finishing = asyncio.create_task(self._finish(begun, self._finish_after_s))
            self._finishing.add(finishing)
            finishing.add_done_callback(self._finishing.discard)

    async def _finish(self, keys: list[Key], after_s: float) -> None:
        await asyncio.sleep(after_s)
        await self._end(keys, mesos_pb2.TASK_FINISHED)

    async def _end(self, keys: list[Key], state: "mesos_pb2.TaskState.ValueType") -> None:
        reports = [self._new_report(key, state) for key in keys if key in self._held]
        for key in keys:
            self._held.pop(key, None)
        await self._report(reports)

    def _new_report(
        self, key: Key, state: "mesos_pb2.TaskState.ValueType"
    ) -> agent_link_pb2.StatusReport:
        sequence = self._sequences[key] = self._sequences.get(key, 2) + 1
        framework_id, task_id = key
        report = agent_link_pb2.StatusReport(
            framework_id=framework_id, sequence=sequence, fence=self._held[key]
        )
        status = report.status
        status.task_id.value = status.executor_id.value = task_id
        status.agent_id.value = self._agent_id
        status.state = state
        status.source = mesos_pb2.TaskStatus.SOURCE_EXECUTOR
        status.timestamp = time.time()
        status.uuid = os.urandom(16)
        self._untaken[status.uuid] = report
        return report

    async def _report(self, reports: Iterable[agent_link_pb2.StatusReport]) -> None:
        together = agent_link_pb2.StatusReports(reports=reports)
        if together.reports:
            await self._say(Message(reports=together))

    async def _say(self, message: Message) -> None:
        """Messages that are lost with a link are sent again over the next one."""
        async with self._writing:  # gRPC accepts only one message at a time.
            if self._call is not None:
                try:
                    await self._call.write(message)
                except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
                    return

    def _hello(self) -> Message:
        hello = agent_link_pb2.Hello(
            agent_id=self._agent_id,
            info=agent_info_to_proto(self._info),
            boot_id=self._info.boot_id,
            version=self._info.version,
            epoch_seen=self._epoch_seen,
            inventory_digest=digest_of(self._held),
        )
        return Message(hello=hello)

    def _inventory(self) -> Message:
        held = [
            agent_link_pb2.HeldTask(framework_id=framework_id, task_id=task_id, fence=fence)
            for (framework_id, task_id), fence in self._held.items()
        ]
        return Message(inventory=agent_link_pb2.Inventory(tasks=held))


def digest_of(held: dict[Key, int]) -> bytes:
    """Like `trimast.model.agent.inventory_digest`, but without an object for each task."""
    lines = [f"{key[0]}\n{key[1]}\n{fence}\n" for key, fence in sorted(held.items())]
    return hashlib.sha256("".join(lines).encode()).digest()


async def simulate(options: argparse.Namespace) -> None:
    raise_open_files_limit()
    random = Random(1)
    totals = Totals(options.agents)
    masters = options.masters.split(",")
    shared = Leaders(masters, random)
    finish_after_s = options.finish_after_ms / 1000 if options.finish_after_ms else None
    agents = []
    credentials = list(credentials_in(options.certificates)) if options.certificates else []
    for number in range(options.agents):
        held = held_by(number, options.tasks_an_agent, options.frameworks)
        agent_id = agent_id_of(number) if held or credentials else ""
        fences = {(task.framework_id, task.task_id): task.fence for task in held}
        leaders = Leaders(masters, random) if options.own_lookups else shared
        agents.append(
            Agent(
                number,
                agent_id,
                fences,
                totals,
                leaders,
                random,
                finish_after_s,
                has_own_lookups=options.own_lookups,
                credentials=credentials[number] if credentials else None,
            )
        )
    living = [asyncio.create_task(agent.live()) for agent in agents]
    living.append(asyncio.create_task(_leave_for_successors(agents, shared)))
    publishing = asyncio.create_task(publish(totals.figures))
    await asyncio.wait([publishing, *living], return_when=asyncio.FIRST_COMPLETED)
    for task in living:
        if task.done():
            task.result()
    os._exit(0)  # Closing thousands of connections one by one would take long.


async def _leave_for_successors(agents: list[Agent], leaders: Leaders) -> None:
    while True:
        await asyncio.sleep(0.2)
        now_s = time.monotonic()
        silent = {agent.silent_epoch(now_s) for agent in agents} - {None}
        for epoch in silent:
            assert epoch is not None
            if await leaders.successor(epoch) is not None:
                for agent in agents:
                    agent.leave(epoch)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--masters", required=True, help="host:port,…")
    parser.add_argument("--agents", type=int, required=True)
    parser.add_argument("--tasks-an-agent", type=int, default=0)
    parser.add_argument("--frameworks", type=int, default=FRAMEWORKS)
    parser.add_argument("--finish-after-ms", type=int, default=0)
    parser.add_argument("--own-lookups", action="store_true")
    parser.add_argument("--certificates", type=Path, help="see credentials_in")
    asyncio.run(simulate(parser.parse_args()))


if __name__ == "__main__":
    main()
