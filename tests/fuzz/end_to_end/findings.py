"""Collects and prints harmful requests, one for each cause."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tests.fuzz.end_to_end.fuzzed_cluster import LEADER_CHANGED
from tests.fuzz.end_to_end.requests import Request
from tests.fuzz.end_to_end.sender import Response
from tests.fuzz.end_to_end.tracebacks import Traceback

SHOWN_CHARS: Final = 1_000
LONG_ITERATION_S: Final = 0.3
"""With so much CPU time for one request, a leader can lose its leadership. If it needs less, the
machine is too busy, and the request not to blame."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """Follows from one request.

    Attributes:
        fault: of the cluster; None if it works.
        took_s: CPU time of the leader's event loop.
    """

    request: Request
    response: Response
    fault: str | None
    took_s: float
    tracebacks: Sequence[Traceback]

    @property
    def is_harmful(self) -> bool:
        if self.fault == LEADER_CHANGED and not self.tracebacks:
            return self.took_s > LONG_ITERATION_S
        return bool(self.fault or self.tracebacks or self.response.is_internal_error)


class Findings:
    """The harmful requests that were found, by cause.

    Attributes:
        texts: the report for each cause: a place in the code, or a failure of a call or cluster.
    """

    def __init__(self) -> None:
        self.texts: dict[str, str] = {}

    def has_new(self, tracebacks: Sequence[Traceback]) -> bool:
        return any(traceback.place not in self.texts for traceback in tracebacks)

    def add(self, cause: str, text: str, tracebacks: Sequence[Traceback] = ()) -> None:
        cause = cause.partition(": ")[0]
        if cause not in self.texts:
            self.texts[cause] = "\n".join([text, *(each.text for each in tracebacks)])
            sys.stdout.write(f"\n=== {cause}\n{self.texts[cause]}\n")
            sys.stdout.flush()

    def add_outcome(self, outcome: Outcome, options: str) -> None:
        """Record the outcome of a harmful request.

        Args:
            options: of the command that repeats the request.
        """
        request, response, fault = outcome.request, outcome.response, outcome.fault
        lines = [
            f"{request.call}: {request.change}",
            f"repeat it: python -m tests.fuzz.end_to_end {options}",
            f"answer: {response.status} {response.text}",
            f"afterwards: {fault or 'the cluster works'}; CPU time {outcome.took_s:.2f} s",
            repr(request)[:SHOWN_CHARS],
        ]
        places = [each.place for each in outcome.tracebacks]
        cause = places[0] if places else f"{request.call}, {fault or response.status}"
        self.add(cause, "\n".join(lines), outcome.tracebacks)
