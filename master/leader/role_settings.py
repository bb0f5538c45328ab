"""Validates and applies changes to role weights and quotas."""

from collections.abc import Iterator

from master.leader.effects import LeaderEffect
from master.leader.offering import rescind, update_shares
from master.leader.state import LeaderState
from master.registry.roles import SetRoles
from trimast.model.offer import Offer
from trimast.model.resources import Resources, milli_text


def validate_role_limits(state: LeaderState, command: SetRoles) -> str | None:
    """Return an error if an unforced limit is below what a role uses or reserves, or None.

    Offers do not count, because they are rescinded.
    """
    if command.is_forced:
        return None
    update_shares(state)
    order = state.allocator.order
    for change in command.changes:
        for one in change.limit.each if change.limit is not None else ():
            offered = sum(
                offer.resources.amounts.scalar_milli(one.name)
                for offer in _offers_in(state, change.name)
            )
            used = order.used(change.name, one.name) - offered
            if used > one.milli:
                return (
                    f"{change.name} uses {milli_text(used)} {one.name}, which is more than"
                    f" {milli_text(one.milli)}; with `force`, it starts nothing until it uses less"
                )
    return None


def apply_role_changes(state: LeaderState, command: SetRoles, now_ms: int) -> list[LeaderEffect]:
    """Rescind the newest offers that exceed a limit, and reallocate the free resources."""
    order = state.allocator.order
    order.set_up(change.name for change in command.changes)
    effects: list[LeaderEffect] = []
    for change in command.changes:
        for offer in _offers_in(state, change.name):
            if not order.is_exceeded(change.name):
                break
            effects += rescind(state, [offer], now_ms)
            update_shares(state)
    state.offer_soon(state.allocator.agents, now_ms)
    return effects


def limits_against(state: LeaderState, role: str, more: Resources) -> list[str]:
    """Describe the limits that keep a role from using `more`, and who set them."""
    return [
        f"role {record.name} uses {milli_text(used)} of {milli_text(limit)} {name} in its"
        f" quota{f'; {record.set_by} set this limit' if record.set_by else ''}"
        for record, name, used, limit in state.allocator.order.limits_against(role, more)
    ]


def _offers_in(state: LeaderState, role: str) -> Iterator[Offer]:
    """Yield the offers to a role and its descendants, newest first."""
    for opened in reversed(list(state.ledger.open_offers.values())):
        if f"{opened.offer.role}/".startswith(f"{role}/"):
            yield opened.offer
