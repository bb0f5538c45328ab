"""`trimast debug`: writes a support bundle with the status, logs and metrics of a cluster."""

import json
import re
import tarfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO
from pathlib import Path
from typing import Any, Final

import click

from trimast.auth.identity_directory import write_private
from trimast.cli.cluster.reports import fetch
from trimast.cli.cluster.status import diagnosis_to_json, examine
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors
from trimast.cli.machines.directories import machine
from trimast.model.status import RECENT_LOG_PATH
from trimast.net.client.api_client import ABSENT_AGENT_STATES
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.master_locator import MASTER_STATUS_PATH
from trimast.net.client.responses import AgentRow, JobRow
from trimast.process.build import build_version

THREADS: Final = 16
LOG_TAIL_BYTES: Final = 1024 * 1024
_AGENT_FILES: Final = {
    "log.txt": RECENT_LOG_PATH,
    "metrics.txt": "/metrics",
    "flags.json": "/flags",
}
_MASTER_FILES: Final = {**_AGENT_FILES, "status.json": MASTER_STATUS_PATH}
_SECRETS: Final = re.compile(
    rb"trimast1-[\w-]+|AGE-SECRET-KEY-\w+"  # Tokens and recovery keys.
    rb"|(?<=://)[^\s/@\"']+(?=@)"  # The user and password of a URL.
    rb"|(?<=\w\?)\w[\w.-]*=[^\s\"'\\]*"  # The query of a URL, which may be signed.
)
"""Nothing logs secrets, but a failed download quotes the URL that the user gave."""


@click.command()
@masters_options
@click.option(
    "--output",
    "-o",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The file to write.  [default: trimast-debug-TIME.tar.gz]",
)
@click.option(
    "--agents",
    "agents_max",
    type=click.IntRange(0),
    default=20,
    show_default=True,
    help="Collect the logs and metrics of at most this many agents.",
)
def debug(target: Target, output: Path | None, agents_max: int) -> None:
    """Write a support bundle: the status, and the logs, metrics and settings of all processes.

    It contains no keys, tokens, environments or output of tasks. It does contain the names of
    hosts, users and jobs. If parts are missing, the rest is written, and the exit code is 1.
    """
    masters = resolve_masters(target, waits=True)
    output = output or Path(time.strftime("trimast-debug-%Y%m%dT%H%M%SZ.tar.gz", time.gmtime()))
    if output.exists():
        raise InvalidUsage(f"{output} exists already; choose another --output")
    bundle = Bundle()
    bundle.collect(masters, agents_max)
    bundle.add_local_logs(target.directory)
    write_private(output, bundle.to_archive(output.name.removesuffix(".tar.gz")))
    click.echo(f"wrote {output} with {len(bundle.files)} files")
    if bundle.errors:
        raise Failed("\n  ".join(["the bundle is incomplete:", *bundle.errors]))


class Bundle:
    """The files of a support bundle.

    Attributes:
        files: The content of each file, by its path in the archive.
        errors: What could not be collected, and why.
    """

    def __init__(self) -> None:
        self.files = {"version.txt": f"{build_version()}\n".encode()}
        self.errors: list[str] = []

    def collect(self, masters: Masters, agents_max: int) -> None:
        diagnosis = self._attempt("status.json", lambda: examine(masters, with_messages=False))
        if diagnosis is None:
            return
        self._add_json("status.json", diagnosis_to_json(diagnosis))
        sources: list[tuple[str, HttpPeer, str]] = []
        for row in (*diagnosis.masters, *diagnosis.spares):
            if row.version is None:
                self.errors.append(f"masters/{row.id}: it does not respond")
                continue
            peer = masters.master_at(row.http)
            sources += [(f"masters/{row.id}/{n}", peer, p) for n, p in _MASTER_FILES.items()]
        if diagnosis.quorum:
            jobs: list[JobRow] | None = self._attempt(
                "jobs.json", _list, masters, "/v1/jobs", {"completed": True}
            )
            if jobs is not None:
                self._add_json("jobs.json", [_without_reason(job) for job in jobs])
        agents: list[AgentRow] | None
        if not diagnosis.quorum:
            self.errors.append("agents, jobs: no master leads")
        elif (agents := self._attempt("agents.json", _list, masters, "/v1/agents", {})) is not None:
            self._add_json("agents.json", agents)
            # Agents that have lost their connection are the most interesting ones.
            order = {"disconnected": 0} | dict.fromkeys(ABSENT_AGENT_STATES, 2)
            for agent in sorted(agents, key=lambda row: order.get(row["state"], 1))[:agents_max]:
                peer = masters.agent_at(agent["http"], agent.get("key"))
                name = agent["id"].replace("/", "_")
                sources += [(f"agents/{name}/{n}", peer, p) for n, p in _AGENT_FILES.items()]

        def download(source: tuple[str, HttpPeer, str]) -> Any:
            file_name, server, path = source
            return self._attempt(file_name, fetch, server, path, masters.response_timeout_s)

        with ThreadPoolExecutor(THREADS) as pool:
            bodies = list(pool.map(download, sources))
        for (name, _, _), body in zip(sources, bodies, strict=True):
            if body is not None:
                self.files[name] = body

    def add_local_logs(self, directory: Path | None) -> None:
        """Add the log files of this machine, which explain why a process does not start."""
        for kind in ("master", "agent"):
            try:
                with machine(directory, kind).log.open("rb") as file:
                    file.seek(max(0, file.seek(0, 2) - LOG_TAIL_BYTES))
                    self.files[f"this-machine/{kind}.log"] = file.read()
            except OSError:
                continue  # Most machines have no such file.

    def to_archive(self, root: str) -> bytes:
        """Return the files as a compressed tar archive, in the directory `root`."""
        files = dict(self.files)
        if self.errors:
            files["errors.txt"] = "\n".join([*self.errors, ""]).encode()
        buffer = BytesIO()
        with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
            for name, content in sorted(files.items()):
                redacted = _SECRETS.sub(b"REDACTED", content)
                entry = tarfile.TarInfo(f"{root}/{name}")
                entry.size = len(redacted)
                entry.mtime = int(time.time())
                archive.addfile(entry, BytesIO(redacted))
        return buffer.getvalue()

    def _attempt(self, name: str, work: Callable[..., Any], *arguments: Any) -> Any:
        """Return the result of `work`, or record its failure and return None."""
        try:
            with cli_errors():
                return work(*arguments)
        except Failed as error:
            self.errors.append(f"{name}: {error}")
            return None

    def _add_json(self, name: str, document: Any) -> None:
        self.files[name] = json.dumps(document, indent=2).encode()


def _without_reason(job: JobRow) -> JobRow:
    """Remove the reason, which may quote the message of a task."""
    return {**job, "reason": ""}


def _list(masters: Masters, path: str, query: dict[str, Any]) -> list[Any]:
    with masters.api() as api:
        return list(api.list(path, **query))
