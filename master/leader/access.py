"""Sends the access rules to agents when they connect and when the rules change."""

from collections.abc import Iterable

from master.leader.effects import LeaderEffect, SendOrder
from master.leader.state import LeaderState
from master.presence.agents import LinkStage
from master.registry.access.command import AccessCommand, RecordAction
from master.registry.access.identities import CreateToken, DeleteToken, EnrollIdentity
from master.registry.outcome import Outcome
from trimast.model.agent_link import LinkId
from trimast.model.identity import IdentityKind
from trimast.model.refusal import Refused


def on_access_decided(
    state: LeaderState, command: AccessCommand, outcome: Outcome
) -> list[LeaderEffect]:
    if isinstance(outcome, Refused) or isinstance(
        command, CreateToken | DeleteToken | RecordAction
    ):
        return []
    if isinstance(command, EnrollIdentity) and command.identity.kind is IdentityKind.AGENT:
        return []  # Agents do not call each other.
    links = state.agents.links.values()
    admitted = [link.link_id for link in links if link.stage is not LinkStage.ADMITTING]
    return share_access_rules(state, admitted)


def share_access_rules(state: LeaderState, link_ids: Iterable[LinkId]) -> list[LeaderEffect]:
    access = state.registry.access
    if not access.has_authority:
        return []
    return [SendOrder(link_id, access.rules) for link_id in link_ids]
