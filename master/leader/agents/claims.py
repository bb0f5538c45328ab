"""Decides which machine gets an agent's id if several have the same disk.

A wrong choice here cannot start a task twice: `registration.py` never sends a launch that an
earlier incarnation may have received. See docs/decisions/0087-incarnations.md.

One machine at a time has the id, and its copies are refused.
"""

from enum import Enum, auto
from typing import Final, assert_never

from msgspec.structs import replace

from trimast.master.leader.agents.changes import apply_agent_event
from trimast.master.leader.agents.foreign_agents import is_foreign, refuse_foreign
from trimast.master.leader.agents.registration import on_agent_connected
from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import CloseAgentLink, LeaderEffect, SendOrder, propose
from trimast.master.leader.liveness.events import MoveDetected
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.liveness.states import Move
from trimast.master.leader.liveness.traffic import Challenge
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.registry.cluster.agents import RecordAgentCopy
from trimast.master.registry.jobs.volumes import has_wanted_volumes
from trimast.master.registry.records import AgentRecord
from trimast.model.addresses import join_host_port
from trimast.model.agent import AgentInfo
from trimast.model.agent_link import (
    AgentRejected,
    BrokenGpus,
    DiskSpace,
    Health,
    Hello,
    LinkId,
    Ping,
    Pong,
    Stall,
    StopAnnounced,
)
from trimast.model.ids import AgentId

PROBE_TIMEOUT_MS: Final = 4_000
DISPLACED_AGAIN_MS: Final = 10_000
"""Two copies of a running machine look like one agent, except that they keep reconnecting."""
COPY_RECORDED_MS: Final = 60_000
"""The shortest time between two records of a refused copy, which may try again forever."""
ANYWHERE: Final = "anywhere"
"""The `moved_from` of an agent whose platform moves its disk, and never copies it."""


class Claim(Enum):
    """The decision on a hello with the id of an agent that is not connected."""

    GRANTED = auto()
    POSTPONED = auto()
    """The disk was moved or cloned. Which of the two shows when the original returns or not."""
    UNCONFIRMED = auto()
    """A clone would serve old data from its volumes, so an operator must confirm the move."""
    COPY = auto()


def judge_claim(record: AgentRecord, hello: Hello, *, is_vacant: bool, has_volumes: bool) -> Claim:
    """Decide whether the sender of a hello may act as the recorded agent.

    Args:
        is_vacant: Whether the recorded incarnation has stopped or is overdue.
        has_volumes: Whether instances of jobs keep their data on the agent.
    """
    recorded = record.incarnation
    claimed = hello.incarnation
    if not recorded.id or not claimed.id or recorded.id == claimed.id:
        return Claim.GRANTED
    # A reboot or a restored disk: one machine cannot run two incarnations.
    if recorded.machine == claimed.machine and record.claimed_info.hostname == hello.info.hostname:
        return Claim.GRANTED
    # The recorded incarnation began after this disk was copied, so the two have diverged.
    if claimed.ancestors and recorded.id not in claimed.ancestors:
        return Claim.COPY
    # An original that has never rebooted has no ancestors, but its successor descends from it.
    if claimed.id in recorded.ancestors:
        return Claim.COPY
    if has_volumes and hello.moved_from not in (recorded.id, ANYWHERE):
        return Claim.UNCONFIRMED
    if is_vacant:
        return Claim.GRANTED
    return Claim.POSTPONED


def on_hello(state: AgentSessions, hello: Hello, now_ms: int) -> list[LeaderEffect]:
    state.traffic.foreign.pop(hello.info.http_address, None)
    # This comes first, since an agent that is refused as a copy terminates its tasks.
    if is_foreign(state.registry, hello):
        return refuse_foreign(state, hello, now_ms)
    if hello.agent_id is None or hello.epoch_seen > state.epoch:
        return on_agent_connected(state, hello, now_ms)
    incumbent = state.agents.link_of.get(hello.agent_id)
    if incumbent is None or _is_reconnection(incumbent, hello, now_ms):
        dismissal = _dismiss_challenger(state, hello.agent_id)
        return dismissal + _decide(state, hello.agent_id, hello, now_ms)
    if hello.agent_id in state.traffic.challenges:
        return [CloseAgentLink(hello.link_id, f"another machine claims to be {hello.agent_id}")]
    due_ms = state.listening_ms(now_ms) + PROBE_TIMEOUT_MS
    state.traffic.challenges[hello.agent_id] = Challenge(hello, due_ms)
    state.reschedule(PeriodicTask.DECIDE_CHALLENGES, now_ms, is_more=False)
    probe = Ping(max(0, incumbent.ping_at_ms - now_ms), probe=hello.link_id)
    return [SendOrder(incumbent.link_id, probe)]


def refuse_challenger(state: LeaderContext, pong: Pong, now_ms: int) -> list[LeaderEffect]:
    """Refuse a waiting hello. An agent has only one link, so this pong is from another."""
    link = state.agents.links.get(pong.link_id)
    if link is None or link.agent_id not in state.traffic.challenges:
        return []
    hello = state.traffic.challenges[link.agent_id].hello
    if pong.probe != hello.link_id:  # It may have been sent before the challenge.
        return []
    del state.traffic.challenges[link.agent_id]
    return _refuse_copy(state, link.agent_id, link.info, hello, now_ms)


def amend_challenge(
    state: LeaderContext, report: Stall | Health | DiskSpace | StopAnnounced | BrokenGpus
) -> None:
    """Update the waiting hello of a link, if it has one. An agent reports each change only once."""
    for agent_id, challenge in state.traffic.challenges.items():
        hello = challenge.hello
        if hello.link_id != report.link_id:
            continue
        match report:
            case Stall():
                hello = replace(hello, stall=report.reason)
            case Health():
                hello = replace(hello, health_error=report.reason)
            case DiskSpace():
                hello = replace(hello, is_short_of_space=report.is_short)
            case StopAnnounced():
                hello = replace(hello, is_stopping=True)
            case BrokenGpus():
                hello = replace(hello, broken_gpus=report.gpus)
            case _:
                assert_never(report)
        state.traffic.challenges[agent_id] = Challenge(hello, challenge.due_ms)
        return


def withdraw_challenge(state: LeaderContext, link_id: LinkId) -> None:
    """Forget the waiting hello of a link that has closed."""
    for agent_id, challenge in state.traffic.challenges.items():
        if challenge.hello.link_id == link_id:
            del state.traffic.challenges[agent_id]
            return


def decide_challenges(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Decide one waiting hello whose incumbent has disconnected or has not responded."""
    challenges = state.traffic.challenges
    for agent_id, challenge in challenges.items():
        if agent_id not in state.agents.link_of or challenge.due_ms <= state.listening_ms(now_ms):
            del challenges[agent_id]
            state.reschedule(PeriodicTask.DECIDE_CHALLENGES, now_ms, is_more=True)
            return _decide(state, agent_id, challenge.hello, now_ms)
    if challenges:
        state.reschedule(PeriodicTask.DECIDE_CHALLENGES, now_ms, is_more=False)
    return []


def _dismiss_challenger(state: LeaderContext, agent_id: AgentId) -> list[LeaderEffect]:
    """Let a waiting hello try again. Its probe went to a former link, and will get no response."""
    challenge = state.traffic.challenges.pop(agent_id, None)
    if challenge is None:
        return []
    return [CloseAgentLink(challenge.hello.link_id, f"{agent_id} has reconnected")]


def _is_reconnection(incumbent: AgentLink, hello: Hello, now_ms: int) -> bool:
    """Return whether the incumbent itself has given up its link, before the leader noticed."""
    if incumbent.incarnation.id != hello.incarnation.id or incumbent.ip_address != hello.ip_address:
        return False
    if not hello.incarnation.id:
        return incumbent.info.hostname == hello.info.hostname
    return incumbent.displaced_ms is None or now_ms - incumbent.displaced_ms >= DISPLACED_AGAIN_MS


def _decide(
    state: AgentSessions, agent_id: AgentId, hello: Hello, now_ms: int
) -> list[LeaderEffect]:
    record = state.registry.agents.get(agent_id)
    if record is None or record.incarnation.id == hello.incarnation.id:  # There is no rival.
        return on_agent_connected(state, hello, now_ms)
    is_vacant = _is_vacant(state, record, now_ms)
    has_volumes = has_wanted_volumes(state.registry, agent_id)
    match judge_claim(record, hello, is_vacant=is_vacant, has_volumes=has_volumes):
        case Claim.GRANTED:
            return on_agent_connected(state, hello, now_ms)
        case Claim.COPY:
            return _refuse_copy(state, agent_id, record.info, hello, now_ms)
        case Claim.UNCONFIRMED:
            move = MoveDetected(Move(hello.info.http_address, needs_confirmation=True))
            effects = apply_agent_event(state, agent_id, move, now_ms)
            reason = (
                f"{agent_id} has volumes, and last ran at {record.info.http_address}. If this is"
                " the same disk and not an older copy, restart the agent with the setting"
                f' moved_from = "{record.incarnation.id}". On a copy, run: trimast agent reset'
            )
            return [*effects, SendOrder(hello.link_id, AgentRejected(reason))]
        case Claim.POSTPONED:
            move = MoveDetected(Move(hello.info.http_address, needs_confirmation=False))
            effects = apply_agent_event(state, agent_id, move, now_ms)
            reason = (
                f"{agent_id} last ran on another machine, at {record.info.http_address}; this one"
                " takes over unless that returns within the agent timeout"
            )
            return [*effects, SendOrder(hello.link_id, AgentRejected(reason))]


def _is_vacant(state: LeaderContext, record: AgentRecord, now_ms: int) -> bool:
    if not record.is_reachable or record.has_announced_stop:
        return True
    # The brake may keep an overdue agent from being marked unreachable.
    lost_at_ms = state.agents.unreachable_at_ms.get(record.agent_id)
    return lost_at_ms is not None and lost_at_ms <= state.listening_ms(now_ms)


def _refuse_copy(
    state: LeaderContext,
    agent_id: AgentId,
    original: AgentInfo,
    hello: Hello,
    now_ms: int,
) -> list[LeaderEffect]:
    address = hello.info.http_address
    if address == original.http_address and hello.ip_address:  # It has copied the settings too.
        address = join_host_port(hello.ip_address, hello.info.http_port)
    reason = (
        f"this machine ({address}) is a copy of agent {agent_id} at {original.http_address}. To"
        " give it an id of its own, run trimast join here, or use an empty work directory"
    )
    effects: list[LeaderEffect] = [SendOrder(hello.link_id, AgentRejected(reason, is_copy=True))]
    record = state.registry.agents.get(agent_id)
    if record is None:
        return effects
    if record.copy is None or state.clock_ms(now_ms) - record.copy.seen_at_ms >= COPY_RECORDED_MS:
        effects.append(propose(state, RecordAgentCopy(agent_id, address), now_ms))
    return effects
