"""The manifest of a job, which tells a reader without a cluster which attempts count.

It is JSON in gzip, whose checksum detects corruption.
docs/reference/results.md describes the fields.
"""

import re
import zlib
from collections.abc import Iterable
from itertools import groupby
from typing import Annotated, Any, Final, Literal

from msgspec import Meta, Struct, json

from trimast.model.jobs.choices import COUNT_MAX
from trimast.model.jobs.items import JobItems
from trimast.model.jobs.provenance import decode_provenance

MANIFESTS_DIRECTORY: Final = "manifests"
UNFINISHED: Final = "unfinished"
JSON_BYTES_MAX: Final = 64 * 1024 * 1024
_VERSION: Final = 1
_GZIP: Final = 16 + zlib.MAX_WBITS
_FILE_NAME: Final = re.compile(r"(\d{1,20})\.json\.gz", re.ASCII)

InstanceState = Literal["done", "failed", "cancelled"]
InstanceResult = tuple[InstanceState, int | None, bool]
"""The state of an instance, its last attempt if that had a process, and whether it is stored."""
_Count = Annotated[int, Meta(ge=0, le=COUNT_MAX)]


class JobSummary(Struct, frozen=True, omit_defaults=True):
    """The part of a manifest that describes the whole job.

    Attributes:
        prefix: The directory of the job in its store.
        state: done, failed, cancelled, or `UNFINISHED` after a retry or with a higher count.
        count: The number of instances, or 0 if the job is unfinished.
        at_ms: When the job entered this state, in milliseconds since the Unix epoch.
        mixed_inputs: The jobs of which its instances have read different attempts.
        done_on_full_disk: The number of successful instances during which a disk was full.
    """

    prefix: str
    owner: str
    state: str
    count: _Count
    at_ms: int
    mixed_inputs: tuple[str, ...] = ()
    done_on_full_disk: int = 0


class JobVersion(Struct, frozen=True):
    """A version of a job. All attempts from `first_attempt` up to the next version have run it."""

    version: int
    first_attempt: int
    provenance: dict[str, Any] | None


class JobManifest(Struct, frozen=True, omit_defaults=True):
    """A job, and the results of all its instances.

    Attributes:
        instances: From instance 0 on, the number of consecutive instances with each result.
        command, provenance: What the job ran, if that is known; see `provenance.py`.
        versions: The versions of a job that has several, oldest first.
        parameters, items: What distinguishes its instances, if that is known; see `JobItems`.
    """

    version: int
    job: JobSummary
    instances: list[tuple[_Count, InstanceResult]]
    command: str = ""
    provenance: dict[str, Any] | None = None
    versions: tuple[JobVersion, ...] = ()
    parameters: tuple[str, ...] = ()
    items: tuple[str, ...] = ()


class ManifestEncoder:
    """Encodes a manifest in steps, since a job may have a million instances.

    Attributes:
        count: The number of instances that were added.
    """

    def __init__(self, job: JobSummary) -> None:
        self.count = 0
        # The items are compressed in one step, which must be short.
        self._compressor = zlib.compressobj(zlib.Z_BEST_SPEED, wbits=_GZIP)
        empty = json.encode(JobManifest(_VERSION, job, []))
        self._data = bytearray(self._compressor.compress(empty.removesuffix(b"]}")))

    def add(self, results: Iterable[InstanceResult]) -> None:
        """Append the results of the next instances."""
        for result, equal_results in groupby(results):
            length = len(list(equal_results))
            separator = b"," if self.count else b""
            self._data += self._compressor.compress(separator + json.encode((length, result)))
            self.count += length

    def finish(
        self,
        command: str = "",
        provenance: bytes = b"",
        versions: Iterable[tuple[int, bytes]] = (),
        items: JobItems | None = None,
    ) -> bytes:
        """Return the contents of the file. Each provenance is in its stored form.

        Args:
            versions: The first attempt number and the provenance of each version.
        """
        fields: dict[str, Any] = {"command": command, "provenance": decode_provenance(provenance)}
        for number, (first_attempt, stored) in enumerate(versions, 1):
            version = JobVersion(number, first_attempt, decode_provenance(stored))
            fields.setdefault("versions", []).append(version)
        if items is not None and items.items:
            fields |= {"parameters": items.parameters, "items": items.items}
        last_fields = json.encode(fields)
        self._data += self._compressor.compress(b"]," + last_fields.removeprefix(b"{") + b"\n")
        return bytes(self._data + self._compressor.flush())


def decode_manifest(data: bytes, prefix: str) -> JobManifest:
    """Return the manifest of the job in a directory. Raises ValueError with the reason."""
    decompressor = zlib.decompressobj(_GZIP)
    try:
        manifest = json.decode(decompressor.decompress(data, JSON_BYTES_MAX), type=JobManifest)
    except zlib.error, ValueError, RecursionError:
        raise ValueError("its manifest is corrupt") from None
    if manifest.version != _VERSION:
        raise ValueError(f"its manifest has version {manifest.version}; upgrade Trimast")
    count = sum(length for length, _ in manifest.instances)
    if not decompressor.eof or count != manifest.job.count:
        raise ValueError("its manifest is corrupt")
    if manifest.job.prefix != prefix:
        raise ValueError("its manifest describes another job; restore the names of the directories")
    return manifest


def manifest_key(prefix: str, revision: int) -> str:
    """Return the path of a manifest in its store."""
    return f"{prefix}/{MANIFESTS_DIRECTORY}/{revision}.json.gz"


def find_newest_revision(file_names: Iterable[str]) -> int | None:
    """Return the revision that counts among the files in a job's directory of manifests."""
    matches = filter(None, map(_FILE_NAME.fullmatch, file_names))
    return max((int(match[1]) for match in matches), default=None)
