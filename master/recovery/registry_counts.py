"""Counts what a registry holds, so that operators can tell backups apart."""

from collections import Counter
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any

from msgspec import Struct

from trimast.master.registry.snapshot import RegistrySnapshot


class RegistryCounts(Struct, frozen=True):
    """The number of records of each kind in a registry.

    Attributes:
        agents, frameworks: Counts by state.
        tasks: Counts by state. A task counts until its terminal update is acknowledged.
        ended_tasks: The number of finished tasks, which are kept only for listings.
    """

    epoch: int
    agents: Mapping[str, int]
    frameworks: Mapping[str, int]
    tasks: Mapping[str, int]
    ended_tasks: int

    def as_fields(self) -> dict[str, Any]:
        return {
            "epoch": self.epoch,
            "agents": dict(self.agents),
            "frameworks": dict(self.frameworks),
            "tasks": dict(self.tasks),
            "ended_tasks": self.ended_tasks,
        }


def count(snapshot: RegistrySnapshot) -> RegistryCounts:
    return RegistryCounts(
        snapshot.header.epoch,
        _by_state(agent.state for agent in snapshot.agents),
        _by_state(framework.state for framework in snapshot.frameworks),
        _by_state(task.state for task in snapshot.tasks),
        len(snapshot.completed_tasks),
    )


def format_counts(fields: Mapping[str, Any]) -> str:
    """Format the result of `RegistryCounts.as_fields` as one line."""
    things = ", ".join(_format_count(name, fields.get(name, {})) for name in _NOUNS)
    return f"epoch {fields.get('epoch', 0)}, {things}, {fields.get('ended_tasks', 0)} ended tasks"


_NOUNS = ("agents", "frameworks", "tasks")


def _format_count(name: str, by_state: Mapping[str, int]) -> str:
    total = sum(by_state.values())
    if not total:
        return f"no {name}"
    states = ", ".join(f"{number} {state}" for state, number in by_state.items())
    return f"{total} {name} ({states})"


def _by_state(states: Iterable[StrEnum]) -> dict[str, int]:
    return dict(sorted(Counter(state.value for state in states).items()))
