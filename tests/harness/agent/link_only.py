"""An agent that is light enough to run by the hundred in the process of a test."""

from random import Random

from tests.bench.crowded import agent_id_of, agent_info
from trimast.agent.core.events import LinkClosed, LinkOpened
from trimast.agent.server.master_link import LinkEvent, MasterLink
from trimast.agent.server.standby_notice import StandbyNotice
from trimast.model import agent_link
from trimast.model.agent import inventory_digest
from trimast.model.agent_link import Hello, LinkId
from trimast.net.grpc.leader_finder import LeaderFinder


class LinkOnly:
    """An agent that has nothing but its link."""

    def __init__(self, number: int, finder: LeaderFinder) -> None:
        hello = Hello(LinkId(0), agent_id_of(number), agent_info(number), b"", 0)
        notice = StandbyNotice(lambda: hello, lambda: None)
        self.link = MasterLink(finder, random=Random(number), submit=self._on_event, notice=notice)
        self.welcomes = 0
        self._number = number

    def _on_event(self, event: LinkEvent) -> None:
        if isinstance(event, LinkOpened):
            own = agent_id_of(self._number), agent_info(self._number)
            self.link.send(agent_link.Hello(event.link_id, *own, inventory_digest(()), 0))
        elif isinstance(event, LinkClosed):
            self.link.open(0)
        elif isinstance(event.order, agent_link.Ping):
            self.link.send(agent_link.Pong(event.link_id))
        elif isinstance(event.order, agent_link.Welcome):
            self.welcomes += 1
