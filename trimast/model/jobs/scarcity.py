"""Why results of a job are on fewer than two agents."""

from enum import StrEnum
from typing import Final

from msgspec import Struct

from trimast.model.strings import pluralize


class Cause(StrEnum):
    """Why results lack a copy. Of several causes in one job, the last in this order is shown."""

    COPYING = "copying"
    HOLDER_ABSENT = "holder_absent"
    OLD_AGENT = "old_agent"
    NO_TARGET = "no_target"
    COPY_FAILED = "copy_failed"
    UNREACHABLE = "unreachable"


CAUSES: Final = {
    Cause.COPYING: "the second copy is being made",
    Cause.HOLDER_ABSENT: "the other holder is absent, and is replaced unless it returns soon",
    Cause.OLD_AGENT: "the holder must be upgraded first",
    Cause.NO_TARGET: "no other eligible agent is available",
    Cause.COPY_FAILED: "a copy has failed, and is tried again",
    Cause.UNREACHABLE: "every holder is absent",
}


class Scarcity(Struct, frozen=True):
    """The unfetched results of a job that are on fewer than two connected agents.

    Attributes:
        cause: The most serious reason.
        count: The number of results to which it applies.
        error: How a copy has failed, or "".
    """

    cause: Cause
    count: int
    error: str = ""


def describe_scarcity(scarcity: Scarcity) -> str:
    """Return a sentence, with the remedy if users have one."""
    results = pluralize(scarcity.count, "result")
    reason = CAUSES[scarcity.cause]
    if scarcity.cause is Cause.UNREACHABLE:
        remedy = "to compute lost results again, retry the job with --lost"
        return f"{results} cannot be read: {reason}; {remedy}"
    verb = "has" if scarcity.count == 1 else "have"
    details = f" ({scarcity.error})" if scarcity.error else ""
    return f"{results} {verb} only one copy: {reason}{details}"
