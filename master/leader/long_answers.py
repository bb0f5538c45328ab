"""Sends long answers in portions, each after the framework has received the last.

After a failover, frameworks reconcile all of their tasks. A hundred thousand answers in one event
loop turn would take seconds. Followers would miss the leader's heartbeats, and elect another one.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from master.leader.effects import CloseFrameworkStream, LeaderEffect, NotifyWhenDrained
from master.leader.events import StreamDrained
from master.leader.state import LeaderState
from master.presence.frameworks import BatchedResponse, FrameworkStream

PORTION_EFFECTS_MAX: Final = 100
PORTION_ITEMS_MAX: Final = 1_000
WAITING_MAX: Final = 10_000
"""Limit of pending answers for each framework."""


def answer_each(
    stream: FrameworkStream,
    items: Iterable[Any],
    answer: Callable[[Any, int], list[LeaderEffect]],
    now_ms: int,
) -> list[LeaderEffect]:
    """Call `answer` with each item and the time, and send the effects it returns.

    Short answers are sent at once. Since the state may change between portions, pass keys as items,
    and let `answer` look up the current records.
    """
    if len(stream.batched_responses) >= WAITING_MAX:
        return [
            CloseFrameworkStream(
                stream.stream_id, "Framework sends requests faster than it reads the answers"
            )
        ]
    is_first = not stream.batched_responses
    stream.batched_responses.append(BatchedResponse(iter(items), answer))
    return _next_portion(stream, now_ms) if is_first else []


def on_stream_drained(state: LeaderState, event: StreamDrained, now_ms: int) -> list[LeaderEffect]:
    stream = state.frameworks.subscribed(event.stream_id)
    return [] if stream is None else _next_portion(stream, now_ms)


def _next_portion(stream: FrameworkStream, now_ms: int) -> list[LeaderEffect]:
    effects: list[LeaderEffect] = []
    looked_at = 0
    while stream.batched_responses:
        long_answer = stream.batched_responses[0]
        for item in long_answer.items:
            effects += long_answer.answer(item, now_ms)
            looked_at += 1
            if len(effects) >= PORTION_EFFECTS_MAX or looked_at >= PORTION_ITEMS_MAX:
                return [*effects, NotifyWhenDrained(stream.stream_id)]
        stream.batched_responses.popleft()
    return effects
