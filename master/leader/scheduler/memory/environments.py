"""Remembers which agents have built an environment or are building it, for placement.

All of this is only a hint: an agent may have evicted an environment, and a new leader knows none.
"""

from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from msgspec import Struct, field

from trimast.master.registry.jobs.records import JobRecord
from trimast.model.ids import AgentId, JobName

ENVIRONMENTS_MAX: Final = 1_024
AGENTS_MAX: Final = 256
BUILDS_MAX: Final = 16
"""The builds that are remembered for one agent."""


class EnvironmentKey(NamedTuple):
    """Names an environment. Users share none."""

    owner: str
    digest: str


def key_of(job: JobRecord) -> EnvironmentKey | None:
    environment = job.info.run.options.environment
    return None if environment is None else EnvironmentKey(job.owner, environment.digest)


class AgentEnvironments(Struct):
    """The environments of agents. Each mapping begins with its least recently used entry.

    Attributes:
        built: The agents on which each environment has recently run.
        begun: The environments that each agent had to build, with the latest job that needs each.
    """

    built: dict[EnvironmentKey, dict[AgentId, None]] = field(default_factory=dict)
    begun: dict[AgentId, dict[EnvironmentKey, JobName]] = field(default_factory=dict)

    def find_holders(self, key: EnvironmentKey) -> Collection[AgentId]:
        return self.built.get(key, ())

    def list_builds(
        self, agent_id: AgentId, is_placed: Callable[[JobName], bool]
    ) -> list[EnvironmentKey]:
        """Return what an agent is building, given whether a job still has an instance there."""
        return [key for key, name in self.begun.get(agent_id, {}).items() if is_placed(name)]

    def record_placement(self, key: EnvironmentKey, name: JobName, agent_id: AgentId) -> None:
        if agent_id not in self.find_holders(key):
            builds = self.begun.get(agent_id, {})
            _put_last(builds, key, name, BUILDS_MAX)
            _put_last(self.begun, agent_id, builds, ENVIRONMENTS_MAX)

    def record_start(self, key: EnvironmentKey, agent_id: AgentId) -> None:
        agents = self.built.get(key, {})
        _put_last(agents, agent_id, None, AGENTS_MAX)
        _put_last(self.built, key, agents, ENVIRONMENTS_MAX)
        self.begun.get(agent_id, {}).pop(key, None)


def _put_last[K, V](entries: dict[K, V], key: K, value: V, size_max: int) -> None:
    entries.pop(key, None)
    entries[key] = value
    if len(entries) > size_max:
        del entries[next(iter(entries))]
