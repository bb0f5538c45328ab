"""Runs a transcript: commands to a simulated cluster, and what its replicas then send.

A transcript is a text file. After each command stands `----`, and then the messages that the
replicas sent, in order, up to the next empty line. Heartbeats and repeated responses are left out.
An entry is written as index/term.

    cluster abc [setting=number ...]   a new cluster without a leader
    elect a                            a wins an election, whose messages are left out
    timeout a [b ...]                  their election timers fire now, those of the others later
    propose a x                        a client proposes the command x to a
    crash a; start a                   kill -9 and a restart
    pause a 2000                       stop the process for so many ms
    cut a bc; mend                     a partition between a and the others; its end
    slow a 100                         its disk takes so many ms for a sync
    transfer a b                       a hands leadership over to b
    run 500                            nothing happens for so many ms
    wait b                             until b has won an election
    show                               role, term and log of each; what is behind | is not committed
"""

from collections.abc import Callable
from contextlib import ExitStack

from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from trimast.replication.replicated_log import Committed, ProposalOutcome, TransferOutcome
from trimast.replication.storage import entry
from trimast.replication.transport import messages as msg
from trimast.replication.transport import wire

_SETTLES_S = 0.05
"""How long a cluster runs after each command but `run`."""


class Transcript:
    """An interpreter for the commands of a transcript.

    Attributes:
        lines: what happened since the last command.
    """

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._world: World | None = None
        self._sent: dict[tuple[str, str], tuple[int, int]] = {}
        self._leaders: set[tuple[int, str]] = set()
        self.lines: list[str] = []

    def run(self, command: str) -> list[str]:
        """The lines that the command leads to."""
        verb, *words = command.split()
        self.lines = []
        method: Callable[..., None] = getattr(self, f"_{verb}")
        method(*words)
        if verb not in ("run", "show"):
            self.world.run(_SETTLES_S)
        return self.lines

    @property
    def world(self) -> World:
        assert self._world is not None, "a transcript begins with `cluster`"
        return self._world

    def _cluster(self, names: str, *settings: str) -> None:
        numbers = {name: int(number) for name, _, number in (s.partition("=") for s in settings)}
        settled = {"digest_every_entries": 1_000_000, **numbers}
        self._world = self._stack.enter_context(simulated(1, names, **settled))
        self._world.network.on_send = self._note_sent
        self._timeout()

    def _elect(self, name: str) -> None:
        term = self.world.elect(name).engine.status().term
        self.world.run(_SETTLES_S)
        self.lines = [f"{name} leads in term {term}"]

    def _timeout(self, *names: str) -> None:
        for name, replica in self.world.replicas.items():
            if replica.is_up:
                later_s = 0.0 if name in names else 3.0
                replica.engine._instance.elections.deadline_s = replica.clock() + later_s
                replica._wake()

    def _propose(self, name: str, command: str) -> None:
        def note(outcome: ProposalOutcome) -> None:
            at = f" at {outcome.index}" if isinstance(outcome, Committed) else ""
            self.lines.append(f"{name}: {command} is {type(outcome).__name__}{at}")

        self.world.propose(self.world.replicas[name], command.encode(), note)

    def _crash(self, name: str) -> None:
        self.world.replicas[name].crash(power=False)

    def _start(self, name: str) -> None:
        self.world.replicas[name].start()

    def _pause(self, name: str, for_ms: str) -> None:
        self.world.replicas[name].pause(int(for_ms) / 1000)

    def _cut(self, *sides: str) -> None:
        self.world.partition(*sides, at_once=False)

    def _mend(self) -> None:
        self.world.network.mend_all()

    def _slow(self, name: str, sync_ms: str) -> None:
        self.world.replicas[name].sync_s = int(sync_ms) / 1000

    def _transfer(self, name: str, to: str) -> None:
        def note(outcome: TransferOutcome) -> None:
            self.lines.append(f"{name}: transfer is {outcome.name}")

        self.world.replicas[name].transfer_leadership(to, note)

    def _run(self, for_ms: str) -> None:
        self.world.run(int(for_ms) / 1000)

    def _wait(self, name: str) -> None:
        replica = self.world.replicas[name]
        assert self.world.run(20.0, until=lambda: replica.is_raft_leader), f"{name} does not lead"

    def _show(self) -> None:
        self.lines += [_shown(replica) for replica in self.world.replicas.values()]

    def _note_sent(self, sender: str, receiver: str, frame: bytes) -> None:
        message = wire.decode(frame)
        if isinstance(message, msg.Envelope):
            if self.world.replicas[sender].is_raft_leader:
                self._note_leader(sender, message.term)
            text = self._text(sender, receiver, message)
            if text:
                self.lines.append(f"{sender} -> {receiver}  {text}")

    def _note_leader(self, name: str, term: int) -> None:
        if (term, name) not in self._leaders:
            self._leaders.add((term, name))
            self.lines.append(f"{name} has a majority and leads in term {term}")

    def _text(self, sender: str, receiver: str, envelope: msg.Envelope) -> str:
        term = envelope.term
        match envelope.body:
            case msg.PreVoteRequest(proposed_term, last_index, last_term):
                return (
                    f"pre-vote for term {proposed_term}? My log ends with {last_index}/{last_term}"
                )
            case msg.PreVote(proposed_term):
                return f"pre-vote for term {proposed_term}"
            case msg.VoteRequest(last_index, last_term, is_transfer):
                why = ", by order of the leader" if is_transfer else ""
                return f"vote for term {term}{why}? My log ends with {last_index}/{last_term}"
            case msg.Vote():
                return f"vote for term {term}"
            case msg.Stale():
                return f"no: I am in term {term}"
            case msg.TimeoutNow():
                return "start an election now"
            case msg.Append() as append:
                return self._append_text(sender, receiver, term, append)
            case msg.Matched(matched_below):
                if self._is_news(sender, receiver, term, matched_below):
                    return f"I have all up to {matched_below - 1}"
            case msg.Retry(retry_from):
                return f"I lack the entry before. Send from {retry_from}"
            case msg.SnapshotPart(_, snapshot, _, data):
                return (
                    f"{'part of ' if data else ''}a snapshot up to {snapshot.index}/{snapshot.term}"
                )
            case msg.SnapshotProgress(_, received_bytes, resume) if resume:
                return f"send the snapshot from byte {received_bytes}"
        return ""

    def _append_text(self, sender: str, receiver: str, term: int, append: msg.Append) -> str:
        new = " ".join(f"{index}/{of}{_commands(data)}" for data, index, of in append.entries)
        is_news = self._is_news(sender, receiver, term, append.commit_index)
        if not new and not is_news:
            return ""
        after = f"append {new} after {append.prev_index}/{append.prev_term}, " if new else ""
        return f"{after}committed up to {append.commit_index}"

    def _is_news(self, sender: str, receiver: str, term: int, index: int) -> bool:
        is_news = self._sent.get((sender, receiver), (0, 0)) < (term, index)
        if is_news:
            self._sent[sender, receiver] = (term, index)
        return is_news


def _shown(replica: Replica) -> str:
    if not replica.is_up:
        return f"{replica.name}: down"
    status = replica.engine.status()
    role = "leader" if replica.is_raft_leader else "follower"
    entries = [f"{index}/{term}{_commands(data)}" for data, index, term in replica.wal[:]]
    committed = status.commit_index - replica.wal.first_index + 1
    log = " ".join((*entries[:committed], "|", *entries[committed:]))
    return f"{replica.name}: {role} in term {status.term}, log {log}"


def _commands(data: bytes) -> str:
    payload = data[1:]
    commands = entry.unpack(payload) if entry.holds_commands(payload) else []
    return f"({b','.join(commands).decode()})" if commands else ""
