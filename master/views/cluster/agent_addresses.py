"""Finds cloned and reinstalled machines by the addresses of agents."""

from collections.abc import Iterable
from typing import Final

from trimast.master.registry.records import AgentCopy, AgentRecord
from trimast.model.status import CopiedAgent

COPY_SHOWN_MS: Final = 24 * 3_600_000


class AgentAddresses:
    """Collects the addresses of agents, which the caller adds in batches."""

    def __init__(self) -> None:
        self._connected: dict[str, AgentRecord] = {}
        self._absent: dict[str, AgentRecord] = {}
        self._copied: list[tuple[AgentRecord, AgentCopy]] = []

    def add(self, agent: AgentRecord, *, is_connected: bool) -> None:
        if is_connected:
            self._connected[agent.info.http_address] = agent
        else:
            self._absent[agent.agent_id] = agent
        if agent.copy is not None:
            self._copied.append((agent, agent.copy))

    def list_copies(self, clock_ms: int) -> list[CopiedAgent]:
        """Return the recently refused copies that have not joined under another id since."""
        copies: list[CopiedAgent] = []
        for agent, copy in self._copied:
            has_joined = self._connected.get(copy.address, agent) is not agent
            if not has_joined and clock_ms - copy.seen_at_ms < COPY_SHOWN_MS:
                copies.append(CopiedAgent(agent.agent_id, agent.info.http_address, copy.address))
        return copies

    def find_successors(self, agent_ids: Iterable[str]) -> dict[str, str]:
        """Return the newer agent that now has the address of each of these absent ones, if any."""
        successors: dict[str, str] = {}
        for agent_id in agent_ids:
            former = self._absent[agent_id]
            current = self._connected.get(former.info.http_address)
            if current is not None and current.admitted_at_ms > former.admitted_at_ms:
                successors[agent_id] = current.agent_id
        return successors
