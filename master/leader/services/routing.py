"""Sends the addresses of a service to the agents whose tasks use it.

A service is scanned at once after a change of its job. A sweep finds all other changes, such as the
outage of an agent. Only addresses that differ from the last scan are sent.
"""

from itertools import islice
from typing import Final

from trimast.master.leader.batches import take_batch
from trimast.master.leader.context import MORE_AFTER_MS, LeaderContext
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.leader.liveness.followers import Followers, Scan
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.registry.services.addresses import address_of, numbers_of
from trimast.master.registry.services.uses import find_used_service
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import FollowServices, LinkId, RouteService
from trimast.model.ids import JobName
from trimast.model.jobs.uses import ServiceUse

FOLLOWED_MAX: Final = 1_000
"""The most services that one agent can follow."""
ADDRESSES_MAX: Final = 100
"""The most addresses of one service that an agent gets. Agents get different ones."""
SCANNED_MAX: Final = 200
SENT_MAX: Final = 50
SWEEP_EVERY_MS: Final = 1_000


def on_services_followed(
    state: LeaderContext, event: FollowServices, now_ms: int
) -> list[LeaderEffect]:
    if event.link_id in state.agents.links:
        state.traffic.followers.follow(event.link_id, event.uses[:FOLLOWED_MAX])
        state.schedule_by(PeriodicTask.ROUTE_SERVICES, now_ms, now_ms)
    return []


def route_services(state: LeaderContext, now_ms: int) -> list[LeaderEffect]:
    """Scan a batch of instances, and send a batch of orders."""
    followers = state.traffic.followers
    if now_ms >= followers.sweep_ms and not followers.unswept:
        followers.unswept = list(followers.links_of)
        followers.sweep_ms = now_ms + SWEEP_EVERY_MS
    budget = SCANNED_MAX
    while budget > 0 and (scan := followers.scan or _begin_scan(state.registry, followers)):
        budget -= 1 + _continue_scan(state.registry, followers, scan, budget)
    effects = _send_batch(followers)
    if followers.scan or followers.changed or followers.unswept or followers.unsent:
        state.schedule_by(PeriodicTask.ROUTE_SERVICES, now_ms + MORE_AFTER_MS, now_ms)
    elif followers.links_of:
        state.schedule_by(PeriodicTask.ROUTE_SERVICES, followers.sweep_ms, now_ms)
    return effects


def _begin_scan(registry: RegistryState, followers: Followers) -> Scan | None:
    if followers.changed:
        [use] = take_batch(followers.changed, 1)
    elif followers.unswept:
        use = followers.unswept.pop()
    else:
        return None
    return Scan(use, numbers_of(registry, JobName(use.name)))


def _continue_scan(registry: RegistryState, followers: Followers, scan: Scan, budget: int) -> int:
    """Read up to `budget` instances, and return their number."""
    use = scan.use
    if find_used_service(registry.jobs, use) is None:
        scan = Scan(use, [])
    numbers = scan.numbers[:budget]
    del scan.numbers[:budget]
    found = (address_of(registry, JobName(use.name), number) for number in numbers)
    scan.addresses += (address.first for address in found if address is not None)
    if scan.numbers:
        followers.scan = scan
        return len(numbers)
    followers.scan = None
    addresses = tuple(scan.addresses)
    if use in followers.links_of and followers.addresses.get(use) != addresses:
        followers.addresses[use] = addresses
        # Those that still wait keep their places, or frequent changes would never reach the last.
        followers.unsent.setdefault(use, {}).update(followers.links_of[use])
    return len(numbers)


def _send_batch(followers: Followers) -> list[LeaderEffect]:
    effects: list[LeaderEffect] = []
    for use in list(islice(followers.unsent, SENT_MAX)):
        links = followers.unsent.pop(use)
        batch = take_batch(links, SENT_MAX - len(effects))
        effects += (_build_order(link_id, use, followers.addresses[use]) for link_id in batch)
        if links:
            followers.unsent[use] = links  # Other services get their turn first.
            break
    return effects


def _build_order(link_id: LinkId, use: ServiceUse, addresses: tuple[str, ...]) -> SendOrder:
    if len(addresses) > ADDRESSES_MAX:
        first = link_id * ADDRESSES_MAX
        positions = range(first, first + ADDRESSES_MAX)
        addresses = tuple(addresses[position % len(addresses)] for position in positions)
    return SendOrder(link_id, RouteService(use, addresses))
