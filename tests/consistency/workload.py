"""The requests of one round, on services and roles that no other round uses."""

import itertools
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Hashable
from random import Random
from typing import Final

from tests.consistency.client import PATIENCE_S, Client, Outcome, Request, Unavailable
from tests.consistency.history import Record
from tests.consistency.model import (
    Cancel,
    Forget,
    Precondition,
    Reply,
    Scale,
    Service,
    ServiceModel,
    Submit,
)
from tests.simulation.linearizability.checker import Model, Operation
from tests.simulation.linearizability.models import Read, Register, Write

_PAUSE_MAX_S: Final = 0.4
_RETRY_FOR_S: Final = 6.0
_UNKNOWN_MAX: Final = 4
"""An object is replaced after this many unknown outcomes, since each may double the search."""


class Subject(ABC):
    """An object of the cluster, with the history of its requests."""

    model: Model
    statuses: tuple[int, ...]
    """The statuses that the model can judge. Any other final status is a violation."""
    removal: tuple[Hashable, ...]
    """The calls that remove the object."""

    def __init__(self, name: str, *, has_request_ids: bool) -> None:
        self.name = name
        self.records: list[Record] = []
        self._has_request_ids = has_request_ids
        self._values = itertools.count(2)  # 1 is the default of weights and counts.

    def count_unknown(self) -> int:
        return sum(record.operation.returned is None for record in self.records)

    @abstractmethod
    def choose_call(self, random: Random) -> Hashable:
        """Return the next call, in the terms of the model."""

    @abstractmethod
    def encode(self, call: Hashable) -> Request:
        """Return the request for a call."""

    @abstractmethod
    def decode(self, call: Hashable, outcome: Outcome) -> Hashable:
        """Return a final response in the terms of the model."""


class ServiceSubject(Subject):
    model = ServiceModel()
    statuses = (200, 400, 404, 409, 412)
    removal = (Cancel(), Forget())
    _last_read = Precondition()

    def choose_call(self, random: Random) -> Hashable:
        value = next(self._values)
        weights: dict[Hashable, int] = {
            Read(): 12,
            Submit(value): 10,
            Scale(value): 3,
            Cancel(): 1,
            Forget(): 4,
        }
        if self._has_request_ids:  # Preconditions came with the same release.
            weights[Submit(value, self._last_read)] = 6
            weights[Scale(value, self._last_read)] = 2
        return random.choices(list(weights), list(weights.values()))[0]

    def encode(self, call: Hashable) -> Request:
        path = f"/v1/jobs/{self.name}"
        query: dict[str, int] = {}
        if isinstance(call, Submit | Scale) and call.only_if is not None:
            query["check_index"] = call.only_if.index
        if isinstance(call, Submit):
            job = {
                "name": self.name,
                "command": ["true"],
                "service": True,
                "labels": {"value": str(call.value)},
                # Without agents, the leader would otherwise roll the update back.
                "update": {"progress_deadline": "never"},
            }
            return Request("POST", "/v1/jobs", job, query)
        if isinstance(call, Scale):
            return Request("POST", f"{path}/scale", {"count": call.count}, query)
        if isinstance(call, Cancel):
            return Request("POST", f"{path}/cancel", {})
        if isinstance(call, Forget):
            return Request("POST", f"{path}/forget", {})
        return Request("GET", path, query={"brief": "true"})

    def decode(self, call: Hashable, outcome: Outcome) -> Hashable:
        assert outcome.status is not None
        if isinstance(call, Read) and outcome.status == 404:
            self._last_read = Precondition()
            return None
        if isinstance(call, Read) and outcome.status == 200:
            job = outcome.document["job"]
            value = int(outcome.document["labels"]["value"])
            service = Service(value, job["version"], job["count"], job["ended_at_ms"] is not None)
            if self._has_request_ids:
                self._last_read = Precondition(job["modify_index"], service)
            return service
        if isinstance(call, Submit) and outcome.status == 200 and self._has_request_ids:
            return Reply(200, outcome.document["version"])
        return Reply(outcome.status)


class RoleSubject(Subject):
    model = Register()
    statuses = (200,)
    removal = (Write(None),)

    def choose_call(self, random: Random) -> Hashable:
        calls: list[Hashable] = [Read(), Write(next(self._values)), Write(None)]
        return random.choices(calls, [6, 4, 1])[0]

    def encode(self, call: Hashable) -> Request:
        if not isinstance(call, Write):
            return Request("GET", "/v1/roles", query={"name": self.name})
        if call.value is None:
            return Request("DELETE", f"/v1/roles/{self.name}")
        return Request("PUT", f"/v1/roles/{self.name}", {"weight": call.value})

    def decode(self, call: Hashable, outcome: Outcome) -> Hashable:
        if isinstance(call, Write):
            return None
        weights = (round(role["weight"]) for role in outcome.document["items"])
        return next((weight for weight in weights if weight != 1), None)


class Workload:
    """The objects that the clients of one round share. Times count from the start of the round.

    Attributes:
        errors: The responses that no state of an object can explain, such as internal errors.
    """

    def __init__(self, prefix: str, *, has_request_ids: bool) -> None:
        self.subjects: list[Subject] = []
        self.errors: list[str] = []
        self._prefix = prefix
        self._has_request_ids = has_request_ids
        self._start_s = time.monotonic()
        self._lock = threading.Lock()
        self._active = [
            self._add(ServiceSubject),
            self._add(ServiceSubject),
            self._add(RoleSubject),
        ]

    def run_client(self, client: Client, stop: threading.Event) -> None:
        client.fill_pool()
        while not stop.wait(client.random.uniform(0, _PAUSE_MAX_S)):
            subject = self._choose_subject(client.random)
            self._perform(client, subject, subject.choose_call(client.random), _RETRY_FOR_S)

    def finish(self, client: Client) -> None:
        """Read each object for the last time, and remove it. Raises Unavailable."""
        for subject in self.subjects:
            if self._perform(client, subject, Read(), PATIENCE_S).status is None:
                raise Unavailable(f"{subject.name} cannot be read without any fault")
            for call in subject.removal:
                client.insist(subject.encode(call))

    def _add(self, kind: type[Subject]) -> Subject:
        name = f"{self._prefix}-{len(self.subjects) + 1}"
        subject = kind(name, has_request_ids=self._has_request_ids)
        self.subjects.append(subject)
        return subject

    def _choose_subject(self, random: Random) -> Subject:
        slot = random.randrange(len(self._active))
        with self._lock:
            if self._active[slot].count_unknown() >= _UNKNOWN_MAX:
                self._active[slot] = self._add(type(self._active[slot]))
            return self._active[slot]

    def _perform(
        self, client: Client, subject: Subject, call: Hashable, within_s: float
    ) -> Outcome:
        called_s = time.monotonic() - self._start_s
        outcome = client.call(subject.encode(call), within_s)
        returned_s = time.monotonic() - self._start_s
        is_decided = outcome.status in subject.statuses
        if outcome.status is not None and not is_decided:
            self.errors.append(f"{subject.name}: {call}: {outcome}")
        may_take_effect = outcome.lost_attempts > 0 and not isinstance(call, Read)
        # Masters that do not remember a refusal may still accept an earlier attempt.
        if may_take_effect and outcome.status != 200 and not self._has_request_ids:
            is_decided = False
        if is_decided:
            operation = Operation(called_s, returned_s, call, subject.decode(call, outcome))
            subject.records.append(Record(operation, outcome.attempts))
        elif may_take_effect:
            subject.records.append(Record(Operation(called_s, None, call), outcome.attempts))
        # Any other change is left out, so the history is rejected if it has had an effect.
        return outcome
