"""Copies the files of named volumes out of a cluster, and the results of jobs into new volumes."""

import io
import os
import tarfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from trimast.jobs.api import JobApi, pin_name
from trimast.model.identity import IdentityKind
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import AgentRow, JobRow, JobVolumeRow
from trimast.net.errors import ClusterError
from trimast.output.agent_client import AgentClient
from trimast.output.errors import ReadError

READ_TIMEOUT_S: Final = 60.0
_PLACEMENT_FIELDS: Final = ("role", "constraints", "cpus", "memory", "gpus", "resources", "user")
_COPY: Final = """set -e
if [ -n "$(ls -A volume/)" ] && [ "$TRIMAST_ATTEMPT" = 0 ]; then
    echo "the volume has files already" >&2
    exit 1
fi
cp -RPpf inputs/*/{number}/. volume/
chmod -R u+w volume/.
rm -f volume/stdout volume/stderr
[ -n "$(ls -A volume/)" ] || {{ echo "the job has written no files" >&2; exit 1; }}
sync -f volume/. 2>/dev/null || sync
"""


class _ChunkReader(io.RawIOBase):
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._chunk = io.BytesIO()

    def read(self, size: int = -1) -> bytes:
        if data := self._chunk.read(size):
            return data
        self._chunk = io.BytesIO(next(self._chunks, b""))
        return self._chunk.read(size)


def fetch_volume(client: JobApi, row: JobVolumeRow, out: Path) -> None:
    """Create a directory with all files of a volume, or nothing. Raises ClusterError, OSError."""
    agent: AgentRow = client.api.get(f"/v1/agents/{quote_name(row['agent_id'])}")["agent"]
    peer = client.api.peer(agent["http"], IdentityKind.AGENT, agent.get("key"))
    path = f"/volumes/{quote_name(row['name'])}/{row['instance']}"
    with TemporaryDirectory(dir=out.parent, prefix=f".{out.name}.") as staging:
        files = Path(staging, "files")
        files.mkdir(0o700)
        try:
            with (
                AgentClient(peer, timeout_s=READ_TIMEOUT_S).open(path, owner=row["user"]) as sent,
                tarfile.open(fileobj=_ChunkReader(sent.chunks), mode="r|") as archive,
            ):
                archive.extractall(files, filter=_filter_member)
        except (ReadError, tarfile.TarError) as error:
            raise ClusterError(f"{row['name']} was not copied: {error}") from None
        files.rename(out)


def _filter_member(member: tarfile.TarInfo, path: str) -> tarfile.TarInfo:
    """Keep a file within the directory, and give it to this user."""
    checked = tarfile.tar_filter(member, path)
    return checked.replace(uid=os.geteuid(), gid=os.getegid(), deep=False)


def find_source(client: JobApi, name: str) -> JobRow:
    """Return a job that has succeeded, or the last such run of a cron job. Raises ClusterError."""
    shown = client.show(name)
    candidates = [shown["job"]] if shown["schedule"] is None else shown["schedule"]["runs"]
    for job in candidates:
        if job["state"] == "done":
            return job
    raise ClusterError(f"{name} has no recent success to start from; see: trimast job show {name}")


def find_consumers(client: JobApi, volume: str, owner: str) -> list[JobRow]:
    """Return the unfinished jobs of an owner that have a named volume."""
    jobs: Iterator[JobRow] = client.api.list("/v1/jobs", owner=owner)
    unfinished = (job for job in jobs if job["ended_at_ms"] is None)
    return [job for job in unfinished if _find_size(client.definition(job["name"]), volume)]


def _find_size(definition: dict[str, Any], volume: str) -> str | None:
    claims = (text.split(":") for text in definition.get("volumes", ()))
    return next((claim[2] for claim in claims if claim[0] == volume), None)


def plan_restore(
    client: JobApi, volume: str, number: int, source: JobRow, consumers: Sequence[JobRow]
) -> dict[str, Any]:
    """Return the job that creates the volume of an instance, where its consumer can run."""
    model = max(consumers, key=lambda job: job["is_service"], default=None)
    definition = {} if model is None else client.definition(model["name"])
    size = _find_size(definition, volume) or "rw"
    return {
        "role": source["role"],
        # In the consumer's image, the files get the user with which that starts.
        **{name: definition[name] for name in (*_PLACEMENT_FIELDS, "image") if name in definition},
        "name": f"restore-{volume.replace('.', '_')}",
        "replace": True,
        "shared": source["is_shared"],
        "command": _COPY.format(number=0 if source["count"] == 1 else number),
        "input_from": [pin_name(source)],
        "volumes": [f"{volume}#{number}:volume:{size}"],
        "results": "none",
    }
