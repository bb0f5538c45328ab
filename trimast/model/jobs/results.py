"""The results of an attempt: which files they are, and where a result store keeps them.

The layout of a store is `STORE/OWNER/NAME.INDEX.TIME/NUMBER/ATTEMPT/`. Names are reused, and
clusters may share a store, so a job's directory also has the log index and time of its submission.
"""

import re
from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple

from msgspec.structs import replace

from trimast.model.strings import pluralize
from trimast.model.value import Value

OUTPUTS_MAX: Final = 100
INPUTS_DIRECTORY: Final = "inputs"
INPUT_INSTANCES_MAX: Final = 10_000
"""The most instances of all jobs in `input_from`. Each order to run a task lists their attempts."""
NO_STORE: Final = "none"
"""The value of `results` that opts out of the cluster's default store."""
BUCKET_SCHEMES: Final = ("s3", "gs", "az")
_URL_CHARS_MAX: Final = 500
_URL: Final = re.compile(
    rf"(file://|({'|'.join(BUCKET_SCHEMES)})://[A-Za-z0-9][\w.-]*)(/[^/?#%\x00-\x1f\x7f]+)*"
)
_JOB_DIRECTORY: Final = re.compile(r"[^.]+\.\d+\.\d{13,}", re.ASCII)


class Upload(StrEnum):
    """What became of the upload of a task's results."""

    NONE = "none"
    """The job has no result store."""
    STORED = "stored"
    FAILED = "failed"


class ResultPlan(Value):
    """What an agent does with the results of one attempt.

    Attributes:
        outputs: The patterns of the job's `outputs`, for this instance.
        store: The URL of the result store, or "" if the results stay on the agent.
        prefix: The directory of this attempt in the store.
        is_default_store: Whether an operator chose the store, and not the job's owner.
        has_image: Whether the task runs in a container, and so cannot write to its host.
    """

    outputs: tuple[str, ...] = ()
    store: str = ""
    prefix: str = ""
    is_default_store: bool = False
    has_image: bool = False

    @property
    def owner_directory(self) -> str:
        """The directory of the job's owner in the store."""
        return self.prefix.partition("/")[0]

    def for_follower(self, number: int, outputs: tuple[str, ...]) -> ResultPlan:
        """Return the plan of another member of a range; see `Follower` for the arguments."""
        prefix = self.prefix
        if prefix:
            job_directory, _, attempt = prefix.rsplit("/", 2)
            prefix = attempt_prefix(job_directory, number, int(attempt))
        return replace(self, outputs=outputs or self.outputs, prefix=prefix)


class Holder(Value):
    """An agent that has a copy of results.

    Attributes:
        address: The `host:port` of the agent.
        key: The key of its certificate; see `AgentRow.key`.
    """

    agent_id: str
    address: str = ""
    key: str | None = None


class InputSource(Value):
    """The instances of a dependency whose results the same agents have, under one attempt number.

    Attributes:
        agent_id, address, key: The `Holder` to ask first.
        is_empty: Whether the attempts have written nothing, so that no agent is needed.
    """

    agent_id: str
    attempt: int
    numbers: tuple[int, ...]
    address: str = ""
    key: str | None = None
    other_holders: tuple[Holder, ...] = ()
    is_empty: bool = False

    @property
    def holders(self) -> tuple[Holder, ...]:
        return (Holder(self.agent_id, self.address, self.key), *self.other_holders)


class JobInput(Value):
    """The results of a dependency, which an agent downloads before it starts a task.

    Attributes:
        store, prefix: The directory of that job.
        attempts: The deciding attempt of each of its instances, if it has a store.
        error: Why its results are incomplete, so that the launch fails; or "".
        is_pending: Whether the job runs again, so that the task returns to the queue instead.
        index, sources: The log index of a job without a store, and where its results are.
    """

    job: str
    store: str = ""
    prefix: str = ""
    attempts: tuple[int, ...] = ()
    error: str = ""
    is_pending: bool = False
    index: int = 0
    sources: tuple[InputSource, ...] = ()


class InputRead(Value):
    """The request of an agent for the results of a job that are on another agent.

    Attributes:
        agent_id, key: The reader, and the SHA-256 of the public key in its certificate.
        job, index: The name and the log index of the job.
        checkpoint_of: The instance whose checkpoints it reads instead of the results, or None.
    """

    agent_id: str
    key: bytes
    job: str
    index: int
    checkpoint_of: int | None = None


def describe_mixed_inputs(name: str, inputs: Sequence[str], *, is_service: bool) -> str:
    """Return the note, with its remedy, for a job whose instances differ in these inputs."""
    remedy = "submit the job again under a new name"
    if is_service:
        remedy = f"run: trimast job restart {name}"
    sources = ", ".join(inputs)
    return f"its instances have read different attempts of {sources}; if these differ, {remedy}"


def describe_full_disk(name: str, count: int) -> str:
    """Return the note, with its remedy, for a job with successes during which a disk was full."""
    return (
        f"the disk may have been full while {pluralize(count, 'successful instance')} ran, so check"
        f" the results if the program ignores failed writes; see: trimast job attempts {name}"
    )


def is_in_store(location: str) -> bool:
    """Return whether a location is a URL, and not a path on one machine."""
    return "://" in location


def normalize_store(url: str) -> str:
    """Return the URL of a result store without a final slash. Raises ValueError."""
    bare = url.rstrip("/")
    parts = bare.split("/")[2:]
    if len(url) > _URL_CHARS_MAX or not _URL.fullmatch(bare) or {".", ".."} & set(parts):
        if {"@", "?"} & set(url):  # It may contain credentials, which must not be echoed.
            shown = "a URL with `@` or `?`"
        else:
            shown = repr(url[:80])
        raise ValueError(
            f"{shown} is not a valid result store (examples: file:///shared/results, "
            "s3://bucket/results, gs://bucket, az://container); credentials belong to the agents"
        )
    if owners_in(parts):
        raise ValueError(f"{url[:200]!r} is inside of the results of a job; name the store itself")
    return bare


def owner_directory(owner: str) -> str:
    """Return the name of a user's directory. Different users have different directories."""
    escaped = re.sub(r"^[._]|[^\w.@-]", lambda c: f"={ord(c[0]):x}=", owner, flags=re.ASCII)
    return escaped or "_"


def job_prefix(owner: str, name: str, index: int, submitted_at_ms: int) -> str:
    """Return the directory of a job in its store."""
    return f"{owner_directory(owner)}/{name}.{index}.{submitted_at_ms:013d}"


def attempt_prefix(job_directory: str, number: int, attempt: int) -> str:
    """Return the directory of an attempt in its store, given the result of `job_prefix`."""
    return f"{job_directory}/{number}/{attempt}"


class JobDirectory(NamedTuple):
    """The parts of the name of a job's directory."""

    name: str
    log_index: int
    submitted_at_ms: int


def parse_job_directory(path: str) -> JobDirectory | None:
    """Return the job that the last part of a path or URL names, or None."""
    directory = path.rpartition("/")[2]
    if not _JOB_DIRECTORY.fullmatch(directory):
        return None
    name, index, submitted_at_ms = directory.split(".")
    return JobDirectory(name, int(index), int(submitted_at_ms))


def owners_in(parts: Sequence[str]) -> set[str]:
    """Return the directories of the users to whose results a path leads, in whichever store."""
    return {parts[n - 1] for n in range(1, len(parts)) if _JOB_DIRECTORY.fullmatch(parts[n])}
