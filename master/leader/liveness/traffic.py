"""The messages that the leader has yet to send to agents, or waits for."""

from collections import OrderedDict
from typing import NamedTuple

from msgspec import Struct, field

from trimast.master.leader.liveness.followers import Followers
from trimast.master.leader.liveness.links import MS_PER_AGENT, AgentLink
from trimast.master.registry.job_commands.lost_results import MarkResultsLost
from trimast.model.agent_link import Hello, LinkId, Order, VerifyResults
from trimast.model.ids import AgentId, JobName


class Challenge(Struct, frozen=True):
    """A hello that waits until the connected agent with its id responds to a ping, or fails to.

    Attributes:
        due_ms: The listening time at which that agent counts as dead.
    """

    hello: Hello
    due_ms: int


class ResultAudit(Struct):
    """The progress of verifying the results on one agent.

    Attributes:
        jobs: The jobs that remain, of which the last is in progress; None before the start.
        next_number: The first instance of that job that has not been examined.
        pending: The question whose response has not been received and committed yet.
        marking: The undecided command with that response.
    """

    link_id: LinkId
    jobs: list[JobName] | None = None
    next_number: int = 0
    pending: VerifyResults | None = None
    marking: MarkResultsLost | None = None


class UnansweredPing(NamedTuple):
    """When a ping was sent, on the monotonic clock and as a listening time."""

    sent_ms: int
    listening_ms: int


class LinkTraffic(Struct):
    """The exchanges in progress on the links of agents.

    Attributes:
        ping_queue: All links, in the order of their next pings.
        unanswered: The first ping that each link may not have answered.
        ordered_ms: When each link was sent the first launch or kill that it may not have answered,
            oldest first.
        challenges: The waiting hello for each id.
        foreign: When each agent of another cluster was last refused, by its address or id.
        audits: The agents whose results are being verified.
        to_invite: The links in standby that have not been asked for their hello, oldest first.
        held_orders: The orders for each of the other links in standby.
        invited_ms: When links were last invited in the background.
        without_rules: The links that have not been sent the latest access rules.
        rules_shared_ms: When those were last sent to a batch of links.
        followers: The links that follow the addresses of services.
    """

    ping_queue: OrderedDict[LinkId, AgentLink] = field(default_factory=OrderedDict)
    unanswered: dict[LinkId, UnansweredPing] = field(default_factory=dict)
    ordered_ms: OrderedDict[LinkId, int] = field(default_factory=OrderedDict)
    challenges: dict[AgentId, Challenge] = field(default_factory=dict)
    foreign: dict[str, int] = field(default_factory=dict)
    audits: dict[AgentId, ResultAudit] = field(default_factory=dict)
    to_invite: OrderedDict[LinkId, None] = field(default_factory=OrderedDict)
    held_orders: dict[LinkId, list[Order]] = field(default_factory=dict)
    invited_ms: int = -(1 << 62)
    without_rules: dict[LinkId, None] = field(default_factory=dict)
    rules_shared_ms: int = -(1 << 62)
    followers: Followers = field(default_factory=Followers)
    _last_ping_ms: int = -(1 << 62)

    def schedule_ping(self, link: AgentLink, earliest_ms: int) -> None:
        """Give a link the next free time for a ping. So intervals grow, and the rate does not."""
        self.ping_queue[link.link_id] = link
        self.ping_queue.move_to_end(link.link_id)
        latest_ms = earliest_ms + MS_PER_AGENT * len(self.ping_queue)  # Closed links leave gaps.
        free_ms = max(earliest_ms, min(self._last_ping_ms + MS_PER_AGENT, latest_ms))
        link.ping_at_ms = self._last_ping_ms = max(self._last_ping_ms, free_ms)

    def find_unanswered(self, link: AgentLink) -> UnansweredPing | None:
        """Return the first ping since the last message of a link, or None."""
        ping = self.unanswered.get(link.link_id)
        if ping is None or link.last_message_ms >= ping.sent_ms:
            return None
        return ping

    def forget(self, link_id: LinkId) -> None:
        """Drop what waits for a link that has closed."""
        self.ping_queue.pop(link_id, None)
        self.unanswered.pop(link_id, None)
        self.ordered_ms.pop(link_id, None)
        self.to_invite.pop(link_id, None)
        self.held_orders.pop(link_id, None)
        self.without_rules.pop(link_id, None)
        self.followers.follow(link_id, ())
