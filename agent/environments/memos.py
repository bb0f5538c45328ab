"""Remembers the outcomes of builds and probes for a while, so that they are not repeated."""

from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Final, NamedTuple

from trimast.agent.environments.failures import BuildFailed
from trimast.model.jobs.info import InstanceId

ENTRIES_MAX: Final = 256
JOB_IDLE_S: Final = 900.0
"""How long the failure of a job is remembered after its latest instance."""
REORDER_S: Final = 5.0
"""Instances that arrive within this time may overtake each other."""


class Memo[T]:
    """A bounded mapping whose entries expire."""

    def __init__(self, now_s: Callable[[], float], entries_max: int = ENTRIES_MAX) -> None:
        self._now_s = now_s
        self._entries_max = entries_max
        self._entries = OrderedDict[Hashable, tuple[T, float]]()

    def get(self, key: Hashable) -> T | None:
        value, expiry_s = self._entries.get(key, (None, 0.0))
        if self._now_s() >= expiry_s:
            return None
        return value

    def put(self, key: Hashable, value: T, duration_s: float) -> None:
        self._entries[key] = (value, self._now_s() + duration_s)
        self._entries.move_to_end(key)
        if len(self._entries) > self._entries_max:
            self._entries.popitem(last=False)


class _JobFailure(NamedTuple):
    """The failure of a job, and the number and time of the last instance that has shared it."""

    failure: BuildFailed
    number: int
    failed_s: float


class FailedBuilds:
    """Decides which instances share the failure of an earlier build.

    At first all do. Later, only the further instances of the same job and attempt do, which a busy
    cluster starts slowly. Any other gets a new build, since the agent may have been repaired.
    """

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._recent = Memo[BuildFailed](now_s)
        self._by_job = Memo[_JobFailure](now_s)

    def record_build(self, key: Hashable, failure: BuildFailed, duration_s: float) -> None:
        """Let all instances that need an environment fail for some time."""
        self._recent.put(key, failure.copy(), duration_s)

    def record_instance(self, key: Hashable, instance: InstanceId, failure: BuildFailed) -> None:
        """Let the instances that follow this one fail, too."""
        job_key = (key, instance.job, instance.attempt)
        known = self._by_job.get(job_key)
        number = instance.number
        if known is not None and self._is_concurrent(known):
            number = max(number, known.number)
        self._by_job.put(job_key, _JobFailure(failure.copy(), number, self._now_s()), JOB_IDLE_S)

    def check(self, key: Hashable, instance: InstanceId) -> None:
        """Raise BuildFailed if an instance gets no new build."""
        if failure := self._recent.get(key):
            raise failure.copy()
        known = self._by_job.get((key, instance.job, instance.attempt))
        # If the numbers start again, this is a new job with the same name.
        if known is not None and (instance.number > known.number or self._is_concurrent(known)):
            raise known.failure.copy()

    def _is_concurrent(self, known: _JobFailure) -> bool:
        return self._now_s() - known.failed_s < REORDER_S
