"""Recognises requests of clients: who waits for an answer, and whether a request is repeated."""

from collections.abc import Iterable
from dataclasses import is_dataclass
from hashlib import sha256
from typing import Any, Final

from msgspec import Struct

from master.leader import events as ev
from master.leader.effects import AnswerOperator, LeaderEffect
from master.registry.agents import AdmitAgent
from master.registry.frameworks import AdmitFramework
from master.registry.jobs.reporting import UpdateInstanceStatuses
from master.registry.launches import LaunchGroup, LaunchTask
from master.registry.outcome import APPLIED, Outcome, refused
from master.registry.reservations import ConvertResources
from trimast.model.refusal import RefusalReason

_NO_REQUESTS: Final = (
    ev.AgentDisconnected | ev.FrameworkDisconnected | ev.StreamDrained | ev.DeadlinePassed
)
_WITH_OTHER_NUMBERS: Final = (
    AdmitAgent | AdmitFramework | LaunchTask | LaunchGroup | UpdateInstanceStatuses
)
"""Their correlation ids are those of links, streams and others, see `CommandDecided`."""
_OF_ONE_TRY: Final = {"link_id", "stream_id", "request", "offer_ids", "by"}
"""Fields that differ when a client repeats a request."""


def request_number(event: ev.LeaderEvent) -> int:
    """The request whose client waits for an `AnswerOperator`; 0 if nobody does."""
    match event:
        case (
            ev.CommandRequested()
            | ev.PauseRequested()
            | ev.ConversionRequested()
            | ev.FrameworkUpdateRequested()
            | ev.KillRequested()
            | ev.TeardownRequested()
        ):
            return event.request
        case ev.CommandDecided(command=ConvertResources(framework_id=owner)) if owner:
            return 0
        case ev.CommandDecided() if not isinstance(event.command, _WITH_OTHER_NUMBERS):
            return event.correlation_id
        case _:
            return 0


NOT_SUBSCRIBED: Final = refused(RefusalReason.FRAMEWORK_UNKNOWN, "Framework is not subscribed")
"""Answers a call on a stream that has ended meanwhile."""


def answer_request(request: int, outcome: Outcome = APPLIED) -> list[LeaderEffect]:
    """
    Args:
        request: 0 if no client waits for an answer.
    """
    return [AnswerOperator(request, outcome, 0)] if request else []


def request_digest(event: ev.LeaderEvent) -> bytes | None:
    """The same for each repetition of a request, on every master; None if this is no request."""
    if isinstance(event, _NO_REQUESTS):
        return None
    if isinstance(event, ev.CommandDecided) and not request_number(event):
        return None
    what = event.command if isinstance(event, ev.CommandDecided | ev.CommandRequested) else event
    return sha256(repr(_plain(what)).encode(errors="backslashreplace")).digest()


def _plain(value: Any) -> Any:
    """The content of a value, without what is different in another process."""
    if isinstance(value, Struct) or is_dataclass(value):
        names = type(value).__match_args__  # type: ignore[union-attr]
        content = [_plain(getattr(value, name)) for name in names if name not in _OF_ONE_TRY]
        return type(value).__name__, content
    if isinstance(value, frozenset):
        return sorted(map(repr, value))
    if isinstance(value, Iterable) and not isinstance(value, str | bytes):
        return [_plain(each) for each in value]
    return value
