"""Chooses the number of instances of a map, so that all of them can run at once."""

from collections.abc import Iterable
from typing import Final

from trimast.model.gpu_shares import NO_LOADS, count_tasks
from trimast.model.jobs.choices import CALLERS_MAX
from trimast.model.jobs.parser import build_resources
from trimast.model.jobs.spec import JobSpec
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import NOTHING, Resources
from trimast.net.client.responses import AgentRow

SIZE_FIELDS: Final = ("cpus", "memory", "gpus", "resources", "max_parallel", "max_per_agent")
"""The fields of the job that `choose_worker_count` reads."""
WORKERS_WITHOUT_AGENTS: Final = 4
"""The number of instances if no agent fits, as when a pool has not yet started any."""
_USABLE_STATES: Final = ("active", "disconnected")
"""All agents are disconnected for a moment after a failover."""


def choose_worker_count(spec: JobSpec, agents: Iterable[AgentRow]) -> int:
    """Return a number from 1 to CALLERS_MAX. Raises ValueError for invalid resources."""
    request, _ = build_resources(spec)
    per_agent_max = spec.max_per_agent or CALLERS_MAX
    slots = 0
    free_slots = 0
    for agent in agents:
        if agent["state"] not in _USABLE_STATES:
            continue
        total = _parse_resources(agent["resources"]).amounts
        used = _parse_resources(agent["used"]).amounts
        free = total - total.common(used)
        slots += count_tasks(request.amounts, total, NO_LOADS, per_agent_max)
        # Listings do not show how shares of GPUs are packed, so this counts only on whole ones.
        free_slots += count_tasks(request.amounts, free, NO_LOADS, per_agent_max)
    # One instance too many would start when the others finish, and double the duration. In a busy
    # cluster, however, the map must be able to use the slots that become free later.
    if 2 * free_slots > slots:
        slots = free_slots
    if not slots:
        slots = spec.max_parallel or WORKERS_WITHOUT_AGENTS
    return min(slots, spec.max_parallel or slots, CALLERS_MAX)


def _parse_resources(text: str) -> Resources:
    if text == str(NOTHING):
        return NOTHING
    return resources_from_text(text)
