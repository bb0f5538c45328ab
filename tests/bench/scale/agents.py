"""Simulates many agents in one process: `python -m tests.bench.scale.agents --masters …`.

Each agent has the real code for its link (agent/server/master_link.py) and its own connection to
each master, over a light gRPC client. It runs nothing: it reports each task as RUNNING at once.
"""

import argparse
import asyncio
import gc
import hashlib
import json
import os
import ssl
import time
from asyncio.sslproto import SSLProtocol
from collections import Counter
from collections.abc import Iterable
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from random import Random
from typing import Any, Final

import structlog
from msgspec.structs import replace

from tests.bench.crowded import FRAMEWORKS, agent_id_of, held_by, incarnation_of
from tests.bench.scale.build_steps import labelled_info
from tests.bench.scale.figures import publish
from tests.bench.scale.light_channel import LightChannel, defer_closing, until_handshakes_begun
from trimast.agent.core.events import KillTasks, LinkClosed, LinkOpened, OrderReceived, RunTasks
from trimast.agent.server.master_link import LinkEvent, MasterLink
from trimast.agent.server.standby_notice import StandbyNotice
from trimast.model import agent_link
from trimast.model.agent import HeldTask
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.status_update import StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.net.server.open_files import raise_open_files_limit
from trimast.process.clock import wall_ms
from trimast.process.garbage_collector import enable_incremental_gc

STARTED_PER_S: Final = 1_000
JOURNAL_SYNC_S: Final = 0.005
"""The time for which orders wait while a real agent writes a new epoch to its disk."""

Key = tuple[FrameworkId, TaskId]


def source_address_of(number: int) -> str:
    return str(IPv4Address("127.1.0.1") + number)


class LightFinder(LeaderFinder):
    def __init__(
        self, masters: list[str], random: Random, tls: ssl.SSLContext | None, source: str | None
    ) -> None:
        super().__init__(masters, random=random)
        self.identity = None
        self._tls = tls
        self._source = source

    async def keep_alive(self, address: str) -> None:
        """Skip the search among all open files: a light channel configures its own socket."""

    def open_agent_channel(self, address: str) -> Any:
        return LightChannel(address, self._tls, self._source)

    def channel(self, address: str) -> Any:
        return self._channels.setdefault(address, self.open_agent_channel(address))


class Totals:
    """Totals of all agents of this process.

    Attributes:
        linked: number of agents that are registered with the leader of each epoch.
        complete_s: since when all agents are connected, monotonic; None if one is not.
        started: tasks that ran.
        started_s: when the latest of them began, monotonic.
        duplicated: tasks that were sent again with another fence.
        killed: orders to kill a task.
        links_lost: reasons why links were closed.
        sample: The common prefix of the jobs that are being watched, or "".
        sample_starts: The agent's number and the monotonic start time of their tasks, by id.
        exits_taken: The number of FINISHED reports that a leader has acknowledged.
        exit_taken_s: When the latest of them was acknowledged, monotonic.
    """

    def __init__(self, agents: int) -> None:
        self.agents = agents
        self.linked: Counter[int] = Counter()
        self.complete_s: float | None = None
        self.started = 0
        self.started_s = 0.0
        self.duplicated = 0
        self.killed = 0
        self.links_lost: Counter[str] = Counter()
        self.sample = ""
        self.sample_starts: dict[TaskId, tuple[int, float]] = {}
        self.exits_taken = 0
        self.exit_taken_s = 0.0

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
            "started_s": self.started_s,
            "duplicated": self.duplicated,
            "killed": self.killed,
            "links_lost": self.links_lost,
            "sample": self.sample,
            "sample_starts": self.sample_starts,
            "exits_taken": self.exits_taken,
            "exit_taken_s": self.exit_taken_s,
        }


class Agent:
    """A simulated agent.

    Args:
        held: tasks that run already, with their fences.
        finish_after_s: duration of each task; None forever.
    """

    def __init__(
        self,
        number: int,
        agent_id: AgentId | None,
        held: dict[Key, int],
        totals: Totals,
        finder: LeaderFinder,
        random: Random,
        finish_after_s: float | None,
    ) -> None:
        self._number = number
        self._hello = agent_link.Hello(
            link_id=agent_link.LinkId(0),
            agent_id=agent_id,
            info=labelled_info(number),
            digest=b"",
            epoch_seen=0,
            incarnation=incarnation_of(number),
        )
        self._ended: set[Key] = set()
        self._held = held
        self._sequences: dict[Key, int] = {}
        self._untaken: dict[bytes, StatusUpdate] = {}
        self._totals = totals
        self._finish_after_s = finish_after_s
        self._link_id = agent_link.LinkId(0)
        self._epoch_seen = 0
        self._epoch_written = 0
        self._linked_epoch = 0
        self._held_orders: list[OrderReceived] = []
        self._notice = StandbyNotice(
            describe=lambda: self._hello, oldest_report=lambda: next(iter(self._untaken), None)
        )
        self.link = MasterLink(finder, random=random, submit=self._on_event, notice=self._notice)

    def finish_one_task(self) -> None:
        """Let the oldest running task exit."""
        key = next(key for key in self._held if key not in self._ended)
        self._end([key], TaskState.FINISHED)

    def _on_event(self, event: LinkEvent) -> None:
        self._link_id = event.link_id
        if isinstance(event, LinkOpened):
            hello = replace(
                self._hello,
                link_id=event.link_id,
                digest=digest_of(self._held),
                epoch_seen=self._epoch_seen,
            )
            self.link.send(hello)
        elif isinstance(event, LinkClosed):
            self._reconnect(event.reason)
        elif event.epoch < self._epoch_seen:
            reason = "the master's epoch is old"
            self.link.close(event.link_id, reason)
            self._reconnect(reason)
        else:
            self._on_order(event)

    def _reconnect(self, reason: str) -> None:
        self._totals.links_lost[reason[:60]] += 1
        if self._linked_epoch:
            self._totals.unlink(self._linked_epoch)
        self._linked_epoch = 0
        self._held_orders.clear()
        self.link.open(self._epoch_seen)

    def _on_order(self, event: OrderReceived) -> None:
        if event.epoch > self._epoch_seen:
            self._epoch_seen = event.epoch
            loop = asyncio.get_running_loop()
            loop.call_later(JOURNAL_SYNC_S, self._on_epoch_written, event.epoch)
        if event.epoch == self._epoch_written or isinstance(event.order, agent_link.Ping):
            self._execute(event)
        else:
            self._held_orders.append(event)

    def _on_epoch_written(self, epoch: int) -> None:
        self._epoch_written = epoch
        while self._held_orders and epoch == self._epoch_seen:
            self._execute(self._held_orders.pop(0))

    def _execute(self, event: OrderReceived) -> None:
        link_id = event.link_id
        match order := event.order:
            case agent_link.Ping():
                self.link.send(agent_link.Pong(link_id, probe=order.probe))
            case agent_link.Welcome():
                self._hello = replace(self._hello, agent_id=order.agent_id)
                self._notice.review_soon()
                self._linked_epoch = event.epoch
                self._totals.link(event.epoch)
                if order.send_inventory:
                    held = tuple(HeldTask(*key, fence) for key, fence in self._held.items())
                    self.link.send(agent_link.Inventory(link_id, held))
                self._send(self._untaken.values())
            case RunTasks():
                self._run(order.tasks)
            case agent_link.ReportsTaken():
                for uuid in order.uuids:
                    self._forget_report(uuid)
                self._notice.review_soon()
            case KillTasks():
                self._totals.killed += len(order.tasks)
                self._end([(t.framework_id, t.task_id) for t in order.tasks], TaskState.KILLED)
            case _:
                pass

    def _run(self, runs: Iterable[agent_link.RunTask]) -> None:
        begun = []
        for run in runs:
            key = run.framework_id, run.task.task_id
            if key in self._held:
                self._totals.duplicated += self._held[key] != run.fence
                continue
            self._held[key], self._sequences[key] = run.fence, 0
            begun.append(key)
            if self._totals.sample and run.task.task_id.startswith(self._totals.sample):
                self._totals.sample_starts[run.task.task_id] = (self._number, time.monotonic())
        self._totals.started += len(begun)
        self._totals.started_s = time.monotonic() if begun else self._totals.started_s
        states = (TaskState.STARTING, TaskState.RUNNING)
        self._send(self._new_report(key, state) for key in begun for state in states)
        if self._finish_after_s is not None and begun:
            loop = asyncio.get_running_loop()
            loop.call_later(self._finish_after_s, self._end, begun, TaskState.FINISHED)

    def _end(self, keys: list[Key], state: TaskState) -> None:
        running = [key for key in keys if key in self._held and key not in self._ended]
        self._ended.update(running)
        self._send(self._new_report(key, state) for key in running)

    def _forget_report(self, uuid: bytes) -> None:
        """A task leaves the inventory only when its last report is acknowledged."""
        report = self._untaken.pop(uuid, None)
        if report is None or not report.state.is_terminal:
            return
        key = (report.framework_id, report.task_id)
        self._held.pop(key, None)
        self._ended.discard(key)
        if report.state is TaskState.FINISHED:
            self._totals.exits_taken += 1
            self._totals.exit_taken_s = time.monotonic()

    def _new_report(self, key: Key, state: TaskState) -> StatusUpdate:
        sequence = self._sequences[key] = self._sequences.get(key, 2) + 1
        agent_id, uuid = AgentId(self._hello.agent_id or ""), os.urandom(16)
        report = self._untaken[uuid] = StatusUpdate(
            *key, agent_id, state, StatusSource.EXECUTOR, wall_ms(), uuid, sequence, self._held[key]
        )
        return report

    def _send(self, reports: Iterable[StatusUpdate]) -> None:
        """Reports that are lost with a link are sent again over the next one."""
        together = tuple(reports)
        if together:
            self._notice.review_soon()
        if together and self._linked_epoch:
            self.link.send(agent_link.StatusReports(self._link_id, together))


def digest_of(held: dict[Key, int]) -> bytes:
    """Like `trimast.model.agent.inventory_digest`, but without an object for each task."""
    lines = [f"{key[0]}\n{key[1]}\n{fence}\n" for key, fence in sorted(held.items())]
    return hashlib.sha256("".join(lines).encode()).digest()


def _contexts(path: Path, numbers: range) -> Iterable[ssl.SSLContext]:
    """Load the TLS contexts of the agents with these numbers.

    Args:
        path: JSON file with the authority, and certificate and key of each agent, all in PEM.
    """
    _authority, agents = json.loads(path.read_text(encoding="ascii"))
    SSLProtocol.max_size = 16_384  # Each connection has a buffer of this size.
    own = path.with_suffix(f".{numbers.start}.pem")
    for number in numbers:
        own.write_text("".join(agents[number]))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Verifying the masters would double the time to start, and is no work of theirs.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.set_ecdh_curve("prime256v1")  # OpenSSL generates its keys fastest.
        context.load_cert_chain(own)
        context.set_alpn_protocols(["h2"])
        yield context


def _obey(agents: dict[int, Agent], totals: Totals, command: dict[str, Any]) -> None:
    """Execute a command of the benchmark; see fleet.py."""
    if command.get("doomed"):
        defer_closing(command["doomed"])
    if "sample" in command:
        totals.sample = command["sample"]
        totals.sample_starts.clear()
    for number in command.get("exits", ()):
        if number in agents:
            agents[number].finish_one_task()


async def simulate(options: argparse.Namespace) -> None:
    raise_open_files_limit()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger("critical"))
    enable_incremental_gc(soon=asyncio.get_running_loop().call_soon_threadsafe)
    gc.set_threshold(100_000)  # One agent would not pause for the objects of all others.
    numbers = range(options.first, options.first + options.agents)
    random, totals, masters = (
        Random(options.first),
        Totals(options.agents),
        options.masters.split(","),
    )
    finish_after_s = options.finish_after_ms / 1000 if options.finish_after_ms else None
    contexts = iter(_contexts(options.certificates, numbers) if options.certificates else ())
    agents: dict[int, Agent] = {}
    publishing = asyncio.create_task(publish(totals.figures, partial(_obey, agents, totals)))
    for number in numbers:
        held, tls = (
            held_by(number, options.tasks_an_agent, options.frameworks),
            next(contexts, None),
        )
        agent_id = agent_id_of(number) if held or tls else None
        fences = {(task.framework_id, task.task_id): task.fence for task in held}
        source = source_address_of(number) if options.own_addresses else None
        finder = LightFinder(masters, random, tls, source)
        agents[number] = Agent(number, agent_id, fences, totals, finder, random, finish_after_s)
        agents[number].link.open(epoch_min=0)
        if number % 10 == 0:
            await asyncio.sleep(10 / STARTED_PER_S)
            await until_handshakes_begun()
    await publishing
    os._exit(0)  # Closing thousands of connections one by one would take long.


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--masters", required=True, help="host:port,…")
    parser.add_argument("--agents", type=int, required=True)
    parser.add_argument("--tasks-an-agent", type=int, default=0)
    parser.add_argument("--frameworks", type=int, default=FRAMEWORKS)
    parser.add_argument("--finish-after-ms", type=int, default=0)
    parser.add_argument("--first", type=int, default=0, help="the number of the first agent")
    parser.add_argument("--certificates", type=Path, help="see _contexts")
    parser.add_argument("--own-addresses", action="store_true", help="one IP address per agent")
    asyncio.run(simulate(parser.parse_args()))


if __name__ == "__main__":
    main()
