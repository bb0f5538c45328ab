"""A leader check on a log whose leader the test chooses."""

import asyncio
from dataclasses import dataclass
from typing import Any

from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.model.ids import MasterId
from trimast.replication.membership import BLANK
from trimast.replication.replicated_log import ReadListener, ReadOutcome

M1, M2 = MasterId("m1"), MasterId("m2")


@dataclass
class Log:
    leader_id: str | None
    answer: ReadOutcome | None = None

    def status(self) -> Log:
        return self

    def read(self, on_outcome: ReadListener) -> None:
        assert self.answer is not None
        asyncio.get_running_loop().call_soon(on_outcome, self.answer)


@dataclass
class Leadership:
    leader: Any


def a_leader_check(log: Log, leader: object = None) -> LeaderCheck:
    named = {M1: MasterAddress("", "", "10.0.0.1:5050"), M2: MasterAddress("", "", "10.0.0.2:5050")}
    directory = PeerDirectory(M1, named, lambda: BLANK)
    stand_ins: Any = (Leadership(leader), log)
    return LeaderCheck(stand_ins[0], directory, stand_ins[1])
