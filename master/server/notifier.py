"""Sends the notifications in the registry's outbox whenever this master leads.

A notification leaves the outbox only after it was sent, so a new leader may send it again.
"""

import asyncio
import time
from contextlib import suppress
from itertools import islice
from typing import Final

import structlog
from msgspec import Struct
from prometheus_client import Counter

from trimast.auth.principal import ANYBODY, acting_for
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.jobs.notifications import FinishNotifications
from trimast.master.registry.jobs.outbox import Notification
from trimast.master.replica import Replica
from trimast.master.server.channels import Channels, NotSent, RecipientRefused
from trimast.master.server.operator_requests import LeadershipLost, OperatorRequests
from trimast.model.backoff import exponential_delay_ms
from trimast.model.units import DAY_MS

log = structlog.get_logger()

CHECK_EVERY_S: Final = 0.5
BATCH: Final = 20
RETRY_MAX_MS: Final = 60_000
POSTPONED_S: Final = 300.0
"""How long a recipient waits that the mail server has refused for now, as in greylisting."""
GIVE_UP_MS: Final = 3 * DAY_MS


class _Failure(Struct, frozen=True):
    """The consecutive failures of a channel."""

    error: str
    count: int
    retry_s: float


class Notifier:
    """Sends notifications. A channel that fails backs off, and does not hold up the others."""

    def __init__(self, replica: Replica, requests: OperatorRequests, channels: Channels) -> None:
        self._replica = replica
        self._registry = replica.registry_log.state
        self._requests = requests
        self._channels = channels
        self._failures: dict[str, _Failure] = {}
        self._postponed_s: dict[str, float] = {}
        self._count = Counter(
            "trimast_master_notifications",
            "Attempts to send a notification. One that has `failed` is repeated, and one that was "
            "`dropped` is lost: its recipient was refused, or three days have passed.",
            ["outcome"],
            registry=replica.prometheus,
        )

    def list_errors(self) -> dict[str, str]:
        """Return the last error of each channel whose notifications are stuck."""
        stuck = self._failures.keys() & self._registry.jobs.outbox.keys()
        return {channel: self._failures[channel].error for channel in sorted(stuck)}

    async def run(self) -> None:
        """Run until cancelled."""
        workers: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                await asyncio.sleep(CHECK_EVERY_S)
                workers = {channel: task for channel, task in workers.items() if not task.done()}
                for channel in self._registry.jobs.outbox.keys() - workers.keys():
                    workers[channel] = group.create_task(self._send_batch(channel))

    async def _send_batch(self, channel: str) -> None:
        leader = self._replica.leadership.leader
        if leader is None:
            self._failures.pop(channel, None)
            return
        finished: list[Notification] = []
        for notification in self._list_due(channel):
            if self._replica.leadership.leader is not leader:
                return
            if await self._send(channel, notification, leader.clock_ms()):
                finished.append(notification)
            if channel in self._failures:
                break
        if finished and self._replica.leadership.leader is leader:
            command = FinishNotifications(tuple(finished))
            with acting_for(ANYBODY), suppress(LeadershipLost):
                await self._requests.execute(leader, lambda n: CommandRequested(n, command))

    def _list_due(self, channel: str) -> list[Notification]:
        now_s = time.monotonic()
        if channel in self._failures and now_s < self._failures[channel].retry_s:
            return []
        self._postponed_s = {to: at_s for to, at_s in self._postponed_s.items() if at_s > now_s}
        pending = self._registry.jobs.outbox.get(channel, ())
        due = (entry for entry in pending if entry.recipient not in self._postponed_s)
        return list(islice(due, BATCH))

    async def _send(self, channel: str, notification: Notification, clock_ms: int) -> bool:
        """Try to send a notification, and return whether it may leave the outbox."""
        if clock_ms - notification.clock_ms > GIVE_UP_MS:
            self._record("dropped", notification, "it could not be sent for three days")
            return True
        try:
            await self._channels.send(self._replica.policy.read(), notification, self._origin())
        except RecipientRefused as error:
            self._failures.pop(channel, None)
            if not error.is_final:
                self._postponed_s[notification.recipient] = time.monotonic() + POSTPONED_S
            self._record("dropped" if error.is_final else "failed", notification, str(error))
            return error.is_final
        except Exception as error:  # A bug here must not stop one leader after another.
            # Only `NotSent` is known to have no secret in its message.
            text = str(error) if isinstance(error, NotSent) else type(error).__name__
            count = self._failures[channel].count if channel in self._failures else 0
            delay_ms = exponential_delay_ms(count, first_ms=1_000, max_ms=RETRY_MAX_MS)
            self._failures[channel] = _Failure(text, count + 1, time.monotonic() + delay_ms / 1000)
            self._record("failed", notification, text)
            return False
        self._failures.pop(channel, None)
        self._count.labels("sent").inc()
        return True

    def _record(self, outcome: str, notification: Notification, error: str) -> None:
        self._count.labels(outcome).inc()
        job = notification.job
        log.warning("notification_not_sent", job=job, to=notification.recipient, error=error)

    def _origin(self) -> str:
        directory = self._replica.directory
        address = next(iter(self._registry.access.list_cluster_names()), directory.own.http)
        return f"http://{address}" if directory.identity is None else f"https://{address}"
