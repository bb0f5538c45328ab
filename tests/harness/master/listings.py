"""Calls the listing routes without a server, as a user with full access, and returns their rows."""

import asyncio
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

from trimast.auth.principal import ANYBODY, acting_for
from trimast.master.api.cluster.agent_routes import AgentRoutes
from trimast.master.api.frameworks.framework_routes import FrameworkRoutes
from trimast.master.api.frameworks.task_routes import TaskRoutes
from trimast.master.api.pages import PageRequest
from trimast.master.leader.state import LeaderState
from trimast.master.registry.state import RegistryState
from trimast.master.views.history import ClusterHistory
from trimast.master.views.rows import AgentRow, FrameworkRow, OfferRow, TaskRow


def agent_rows(source: RegistryState | LeaderState, **query: Any) -> Iterator[AgentRow]:
    """List the agents as a leader does, or as a follower with this registry."""
    return _list(AgentRoutes().list_agents, source, query)


def framework_rows(source: RegistryState | LeaderState, **query: Any) -> Iterator[FrameworkRow]:
    return _list(FrameworkRoutes().list_frameworks, source, query)


def offer_rows(source: LeaderState) -> Iterator[OfferRow]:
    return _list(FrameworkRoutes().list_offers, source, {})


def task_rows(source: RegistryState, **query: Any) -> Iterator[TaskRow]:
    return _list(TaskRoutes(ClusterHistory()).list_tasks, source, query)


def _list(
    handler: Callable[..., Any], source: RegistryState | LeaderState, query: Any
) -> Iterator[Any]:
    state = source if isinstance(source, LeaderState) else None
    registry = source if state is None else state.registry
    call = SimpleNamespace(registry=registry, state=state, leader=SimpleNamespace(state=state))
    with acting_for(ANYBODY):
        listing = asyncio.run(handler(call, **query))
        found = listing.records(PageRequest()) if callable(listing.records) else listing.records
        records = sorted(filter(listing.matches, [*found, *listing.unsorted]), key=listing.key)

    def build_row(record: object) -> Any:
        with acting_for(ANYBODY):
            return listing.row(record)

    return map(build_row, records)  # As in a response, rows are built after the snapshot.
