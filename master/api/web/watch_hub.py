"""Encodes the messages of the event stream once for all watchers.

A watcher has no queue, only a cursor into the shared ring buffer of events. No work is done without
watchers, and a slow watcher costs no memory because it skips ahead.
"""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, structs
from msgspec.structs import asdict

from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.registry_log import RegistryLog
from trimast.master.views.cluster.counts import cluster_counts
from trimast.process.clock import monotonic_ms

TICK_S: Final = 0.1
WAKEUPS_PER_SECOND_MAX: Final = 250
"""With more than 25 watchers, each is served less often, so that their total cost is bounded."""
WAKEUPS_PER_ITERATION: Final = 5
BATCH: Final = 500
"""The number of events in one message. Encoding them takes about 2 ms."""
MASTERS_EVERY_MS: Final = 50
LOG_EVERY_MS: Final = 1_000
COUNTS_EVERY_MS: Final = 500
COUNTS_LOAD_MAX: Final = 50
"""Counting may take at most 1/COUNTS_LOAD_MAX of the time, so it runs less often in large
clusters.
"""


class WatchHub:
    """The shared source of messages for all watchers.

    Args:
        connected: Returns the ids of the masters with which this master has a Raft session.
        local_dir: The directory of a cluster made by `trimast up`, or None for other clusters.
    """

    def __init__(
        self,
        cluster: str,
        leader_check: LeaderCheck,
        registry_log: RegistryLog,
        connected: Callable[[], Sequence[str]],
        local_dir: Path | None,
    ) -> None:
        self._connected = connected
        self._local_dir = "" if local_dir is None else str(local_dir)
        self._cluster = cluster
        self._leader_check = leader_check
        self._registry_log = registry_log
        self._waiting: list[asyncio.Future[None]] = []
        self._watchers = 0
        self._newest = 0
        self._counts_due_ms = 0
        self._masters = ""
        self._masters_due_ms = 0
        self._log_due_ms = 0
        self._masters_known: object = None
        self._counts = ""
        self._events_key: tuple[int, int, int | None] | None = None
        self._events = ("", 0)

    async def next_tick(self) -> None:
        """Wait for the next tick. Watchers wake together, so they share encoded messages."""
        loop = asyncio.get_running_loop()
        if not self._waiting:
            loop.call_later(tick_s(self._watchers), self._begin_tick)
        woken = loop.create_future()
        self._waiting.append(woken)
        await woken

    def _begin_tick(self) -> None:
        waiting = self._waiting
        self._waiting = []
        self._watchers = len(waiting)
        self._newest = self._registry_log.history.ring.newest
        self._wake(waiting)

    def _wake(self, waiting: list[asyncio.Future[None]]) -> None:
        """Wake a few watchers per event loop iteration. Waking 50 would delay commits by 5 ms."""
        for woken in waiting[:WAKEUPS_PER_ITERATION]:
            if not woken.done():  # It is cancelled when its client disconnects.
                woken.set_result(None)
        if len(waiting) > WAKEUPS_PER_ITERATION:
            asyncio.get_running_loop().call_soon(self._wake, waiting[WAKEUPS_PER_ITERATION:])

    def newest(self, cursor: int) -> int:
        """Return the log index up to which a client at `cursor` receives events now.

        The index is the same for all watchers in a tick, although the log keeps growing.
        """
        return max(self._newest, cursor)

    def hello(self) -> str:
        history = self._registry_log.history
        if not self._waiting:
            self._newest = history.ring.newest
        return encode(
            "hello",
            cluster=self._cluster,
            id=self._leader_check.directory.own_id,
            local_dir=self._local_dir,
            newest=history.ring.newest,
            failovers=list(map(fields_of, history.failovers.values())),
        )

    def masters(self) -> str:
        """Return the message with the addresses of all masters and the status of this master.

        The log grows constantly, so a change of its indexes alone is sent less often than other
        changes.
        """
        now_ms = monotonic_ms()
        if now_ms < self._masters_due_ms:
            return self._masters
        self._masters_due_ms = now_ms + MASTERS_EVERY_MS
        masters = self._directory_fields()
        own_fields = self._own_fields()
        if (masters, own_fields) != self._masters_known or now_ms >= self._log_due_ms:
            self._masters_known = (masters, own_fields)
            self._log_due_ms = now_ms + LOG_EVERY_MS
            status = self._leader_check.replicated_log.status()
            log = {"commit_index": status.commit_index, "applied_index": status.applied_index}
            self._masters = encode("masters", masters=masters, own={**own_fields, **log})
        return self._masters

    def _directory_fields(self) -> list[Mapping[str, str]]:
        return [
            {"id": name, "http": address.http, "grpc": address.grpc}
            for name, address in sorted(self._leader_check.directory.masters.items())
        ]

    def _own_fields(self) -> Mapping[str, Any]:
        check = self._leader_check
        status = check.replicated_log.status()
        membership = check.replicated_log.membership()
        if check.leadership.leader is not None:
            state = "leading"
        elif status.leader_id:
            state = "following"
        else:
            state = "no leader"
        return {
            "id": check.directory.own_id,
            "state": state,
            "leader": status.leader_id,
            "term": status.term,
            "epoch": self._registry_log.state.epoch,
            "votes": membership.is_voter,
            "short_of_space": status.is_short_of_space,
            "impairment": status.health.impairment,
            "peers": self._connected(),
        }

    def counts(self) -> str:
        now_ms = monotonic_ms()
        if now_ms < self._counts_due_ms:
            return self._counts
        leader = self._leader_check.leadership.leader
        leader_state = leader.state if leader else None
        counts = cluster_counts(self._registry_log.state, leader_state)
        self._counts = encode("counts", **asdict(counts))
        took_ms = monotonic_ms() - now_ms
        self._counts_due_ms = now_ms + max(COUNTS_EVERY_MS, COUNTS_LOAD_MAX * took_ms)
        return self._counts

    def events(self, after: int, limit: int | None) -> tuple[str, int]:
        """Return the message with the next events, and the cursor after them.

        Args:
            limit: The maximum number of events, beyond which older events are skipped. None sends
                all events in batches.
        """
        newest = self.newest(after)
        key = (after, newest, limit)
        # Watchers usually share a cursor, so caching one message is enough.
        if self._events_key != key:
            self._events = self._encode_events(*key)
            self._events_key = key
        return self._events

    def _encode_events(self, after: int, newest: int, limit: int | None) -> tuple[str, int]:
        ring = self._registry_log.history.ring
        events = [event for event in ring.after(after) if event.index <= newest]
        cursor = newest
        left_out = 0
        if limit is not None:
            left_out = max(0, len(events) - limit)
            events = events[left_out:]
        elif len(events) > BATCH:
            cursor = events[BATCH].index
            events = [event for event in events if event.index <= cursor]
        shown = list(map(fields_of, events))
        return encode("events", newest=cursor, left_out=left_out, events=shown), cursor


def tick_s(watchers: int) -> float:
    """Return the time between two messages to the same watcher."""
    return max(TICK_S, watchers / WAKEUPS_PER_SECOND_MAX)


def encode(kind: str, **fields: Any) -> str:
    return json.dumps({"type": kind, **fields}, separators=(",", ":"))


def fields_of(value: Any) -> Any:
    """Return a record, and the records in it, as dictionaries. The log stores them as arrays."""
    if isinstance(value, Struct):
        return {name: fields_of(member) for name, member in structs.asdict(value).items()}
    if isinstance(value, tuple):
        return tuple(map(fields_of, value))
    return value
