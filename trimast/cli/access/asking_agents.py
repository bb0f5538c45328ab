"""Queries the access log of every agent."""

import asyncio
import json
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPException
from typing import Any, Final, Generic, TypeVar

from trimast.cli.agents import agent_rows
from trimast.cli.connecting import Masters
from trimast.cli.failing import Failed
from trimast.cli.sandbox.agent_http import open_from_agent

THREADS: Final = 32
"""The number of concurrent requests. Each agent that is down costs a timeout."""
ReplyT = TypeVar("ReplyT")


@dataclass(frozen=True, slots=True)
class AgentReplies(Generic[ReplyT]):
    """The results of querying all agents.

    Attributes:
        replies: the replies, by agent id.
        errors: why each remaining agent did not reply, by agent id.
    """

    replies: Mapping[str, ReplyT]
    errors: Mapping[str, str]


async def fetch_agent_access_logs(
    masters: Masters, by: str, last: int
) -> AgentReplies[list[bytes]]:
    """Return the entries of all agents. See `ChainedFile.lines` for `by` and `last`."""
    return await _query_agents(
        masters, "/audit", lambda reply: reply.read().splitlines(), by=by, last=last
    )


async def check_agents(masters: Masters) -> AgentReplies[tuple[int, tuple[str, ...]]]:
    """Return each agent's number of entries and any evidence of tampering."""

    def read(reply: Any) -> tuple[int, tuple[str, ...]]:
        document = json.load(reply)
        return int(document["entries"]), tuple(map(str, document["faults"]))

    return await _query_agents(masters, "/audit/check", read)


async def _query_agents(
    masters: Masters, path: str, read: Callable[[Any], ReplyT], **query: str | int
) -> AgentReplies[ReplyT]:
    replies, errors = dict[str, ReplyT](), dict[str, str]()

    def ask(agent_id: str, http: str) -> None:
        try:
            with open_from_agent(masters.agent_at(http), path, **query) as reply:
                replies[agent_id] = read(reply)
        except (Failed, OSError, HTTPException, ValueError, KeyError) as error:
            errors[agent_id] = str(error)

    rows = await agent_rows(masters)
    loop = asyncio.get_running_loop()
    with ThreadPoolExecutor(THREADS) as pool:
        await asyncio.gather(
            *(loop.run_in_executor(pool, ask, row["id"], row["http"]) for row in rows)
        )
    return AgentReplies(replies, dict(sorted(errors.items())))
