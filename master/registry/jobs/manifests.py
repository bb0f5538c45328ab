"""The manifests of jobs that have yet to be written to their stores.

An entry needs nothing else from the registry, so its job may be forgotten or evicted meanwhile.
See docs/decisions/0106-eviction-and-job-manifests.md.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.collections import add
from trimast.master.registry.jobs.attempts import JobAttempts
from trimast.master.registry.jobs.records import JobRecord, JobState
from trimast.model.jobs.info import Constraint
from trimast.model.jobs.manifest import UNFINISHED, InstanceResult, InstanceState, JobSummary
from trimast.model.jobs.names import name_of
from trimast.model.jobs.provenance import summarize_command
from trimast.model.value import Value

_INSTANCES_PER_WEIGHT: Final = 1_000
_ITEM_CHARS_PER_WEIGHT: Final = 32_000


class PendingManifest(Value):
    """A job at the moment at which it has finished, or was reopened.

    Attributes:
        revision: The log index of that moment. It also increases across a restore.
        failed, cancelled: Little-endian bit sets of instances.
        skew_ms: The skew of the wall time in `job`; see `registry/clock.py`.
        command, provenance: What the job ran. Both are empty if that is unknown.
        constraints: Those of the job, which limit the agents that may learn what it ran.
        versions: The first attempt number and the provenance of each version, if it has several.
        parameters, items: Those of the job.
    """

    job: JobSummary
    revision: int
    store: str
    is_default_store: bool
    failed: bytes
    cancelled: bytes
    attempts: JobAttempts
    skew_ms: int = 0
    command: str = ""
    provenance: bytes = b""
    constraints: tuple[Constraint, ...] = ()
    versions: tuple[tuple[int, bytes], ...] = ()
    parameters: tuple[str, ...] = ()
    items: tuple[str, ...] = ()

    def with_definition(self, job: JobRecord) -> PendingManifest:
        """Return a manifest that also says what the job ran."""
        info = job.info
        return replace(
            self,
            command=summarize_command(info.run.template.command),
            provenance=info.provenance,
            constraints=info.policy.constraints,
            versions=tuple((entry.first_attempt, entry.info.provenance) for entry in job.history),
            parameters=info.run.parameters,
            items=info.run.items,
        )

    @property
    def clock_ms(self) -> ClusterMs:
        """The time of that moment on the cluster clock."""
        return ClusterMs(self.job.at_ms - self.skew_ms)

    @property
    def weight(self) -> int:
        """The number of small manifests that this one counts as."""
        item_chars = len("".join(self.items))
        return 1 + self.job.count // _INSTANCES_PER_WEIGHT + item_chars // _ITEM_CHARS_PER_WEIGHT

    def list_results(self, start: int, end: int) -> Iterator[InstanceResult]:
        """Yield the result of each instance in a range."""
        latest = dict(self.attempts.locations(start, end))
        for number in range(start, end):
            state = self._state_of(number)
            where = latest.get(number)
            if where is None or not where.has_output:
                yield state, None, False
            else:
                yield state, where.attempt, where.is_stored

    def _state_of(self, number: int) -> InstanceState:
        position, bit = divmod(number, 8)
        if self.failed[position] >> bit & 1:
            return "failed"
        if self.cancelled[position] >> bit & 1:
            return "cancelled"
        return "done"


def describe_job(
    job: JobRecord, state: JobState, attempts: JobAttempts, revision: int, at_ms: int
) -> PendingManifest:
    """Return the manifest of a job. That of an unfinished job only revokes the earlier ones."""
    has_finished = job.ended_at_ms is not None
    count = job.info.count if has_finished else 0
    changes = job.input_changes if has_finished else ()
    mixed = {change.job for change in changes if job.is_divided_by(change)}
    summary = JobSummary(
        prefix=job.store_prefix,
        owner=job.owner,
        state=state.value if has_finished else UNFINISHED,
        count=count,
        at_ms=job.ended_at_ms or at_ms,
        mixed_inputs=tuple(sorted(map(name_of, mixed))),
    )
    never_started = -1 << job.next
    rows = JobAttempts(
        job=attempts.job,
        agents=attempts.agents,
        texts=[],
        earlier=(),
        unstored=[],
        pages=attempts.pages if has_finished else {},
    )
    return PendingManifest(
        job=summary,
        revision=revision,
        store=job.info.run.store,
        is_default_store=job.info.run.is_default_store,
        failed=_pack_bits(job.failed, count),
        cancelled=_pack_bits(job.again | job.withdrawn | never_started, count),
        attempts=rows,
    )


def _pack_bits(bits: int, count: int) -> bytes:
    mask = (1 << count) - 1
    return (bits & mask).to_bytes(count // 8 + 1, "little")


class ManifestQueue(Struct):
    """The newest unwritten manifest of each job.

    Attributes:
        pending: The manifests by the directory of their job, oldest first.
        weight_of: The sum of their weights for each owner.
    """

    pending: dict[str, PendingManifest] = field(default_factory=dict)
    weight_of: Counter[str] = field(default_factory=Counter)

    def put(self, manifest: PendingManifest) -> None:
        self.remove(manifest.job.prefix)
        self.pending[manifest.job.prefix] = manifest
        add(self.weight_of, manifest.job.owner, manifest.weight)

    def remove(self, prefix: str) -> None:
        manifest = self.pending.pop(prefix, None)
        if manifest is not None:
            add(self.weight_of, manifest.job.owner, -manifest.weight)
