"""Injects faults into a real cluster, and repairs the cluster afterwards."""

import signal
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Executor, Future
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from random import Random
from typing import Final, assert_never

from tests.consistency.client import PATIENCE_S, Client, Outcome, Request, Unavailable
from tests.consistency.cluster import Cluster, Master
from tests.consistency.faults import Fault, Kind

_GAPS_S: Final = (0.0, 0.05, 0.3, 1.0)
"""The times between two faults, and between their repairs."""
_CLOCK_ERRORS_S: Final = (-7_200, -90, 90, 7_200)
_CHANGE_WITHIN_S: Final = 6.0


@dataclass(slots=True)
class Nemesis:
    """The faults of one round.

    Attributes:
        roles: The master in each role; see `LEADER`.
        client: The client for a change of members.
        member_change: The outcome of that change, which runs beside the other fault.
    """

    roles: Sequence[Master]
    client: Client
    threads: Executor
    random: Random
    member_change: Future[Outcome] | None = None

    @contextmanager
    def inject(self, faults: Sequence[Fault]) -> Iterator[None]:
        """Keep the faults in place. Killed and removed masters stay so when the context exits."""
        first, second = faults
        with ExitStack() as repairs:
            self._inject(first, repairs)
            time.sleep(self.random.choice(_GAPS_S))
            repairs.callback(time.sleep, self.random.choice(_GAPS_S))
            self._inject(second, repairs)
            yield

    def _inject(self, fault: Fault, repairs: ExitStack) -> None:
        victim = self.roles[fault.victims[0]]
        match fault.kind:
            case Kind.PAUSE:
                victim.send_signal(signal.SIGSTOP)
                repairs.callback(victim.send_signal, signal.SIGCONT)
            case Kind.KILL:
                victim.send_signal(signal.SIGKILL)
            case Kind.ISOLATE:
                for master in self.roles:
                    if master is not victim:
                        _cut(victim, master, repairs)
            case Kind.CUT:
                _cut(victim, self.roles[fault.victims[1]], repairs)
            case Kind.FREEZE:
                repairs.enter_context(victim.disk.frozen())
            case Kind.CLOCK:
                victim.set_clock(self.random.choice(_CLOCK_ERRORS_S))
                repairs.callback(victim.set_clock, 0)
            case Kind.REPLACE:
                self._begin_change(_encode_change(add=[self.roles[-1]], remove=[victim]))
            case Kind.REMOVE:
                self._begin_change(_encode_change(add=[], remove=[victim]))
            case _:
                assert_never(fault.kind)

    def _begin_change(self, request: Request) -> None:
        self.member_change = self.threads.submit(self.client.call, request, _CHANGE_WITHIN_S)


def restore_quorum(cluster: Cluster, known: Sequence[Master]) -> list[Master]:
    """Wait until a full set of members is ready, and return the master in each role.

    Args:
        known: The members before the last round.

    Raises:
        Unavailable: The cluster has not recovered.
    """
    deadline_s = time.monotonic() + PATIENCE_S
    with closing(Client({master.name: cluster.peers[master.name] for master in known})) as client:
        while True:
            membership = client.fetch("/v1/masters")
            members = [cluster.masters[member["id"]] for member in membership["members"]]
            spares = [master for master in cluster.masters.values() if master not in members]
            if membership["learners"]:
                problem = f"these masters still catch up: {membership['learners']}"
            elif len(members) < cluster.size:
                outcome = client.call(_encode_change(add=spares[:1], remove=[]), _CHANGE_WITHIN_S)
                problem = f"{spares[0].name} was not added: {outcome}"
            elif len(members) > cluster.size:  # An addition without a response was made late.
                outcome = client.call(_encode_change(add=[], remove=members[:1]), _CHANGE_WITHIN_S)
                problem = f"{members[0].name} was not removed: {outcome}"
            else:
                leaders = {master.name: _wait_until_ready(cluster, master) for master in members}
                leading = [master for master in members if {master.name} == set(leaders.values())]
                if leading:
                    followers = [master for master in members if master not in leading]
                    return [*leading, *followers, *spares]
                problem = f"the leader of each member, or None if it is not ready: {leaders}"
            if time.monotonic() >= deadline_s:
                raise Unavailable(f"the cluster does not recover without any fault: {problem}")
            time.sleep(0.2)


def _wait_until_ready(cluster: Cluster, master: Master) -> str | None:
    """Return the leader of a master, or None if it is not ready soon. It may have been removed."""
    with closing(Client({master.name: cluster.peers[master.name]})) as client:
        outcome = client.call(Request("GET", "/ready"), within_s=2.0)
    if outcome.status != 200:
        return None
    return str(outcome.document["leader"])


def _cut(first: Master, second: Master, repairs: ExitStack) -> None:
    repairs.enter_context(first.drop_packets_from(second))
    repairs.enter_context(second.drop_packets_from(first))


def _encode_change(*, add: Sequence[Master], remove: Sequence[Master]) -> Request:
    body = {
        "add": [{"id": master.name, **master.addresses} for master in add],
        "remove": [master.name for master in remove],
    }
    return Request("POST", "/v1/masters/changes", body)
