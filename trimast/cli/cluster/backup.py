"""`trimast backup`: writes the registry of a cluster, or of a data directory, to one file."""

import hashlib
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

import click
import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, LeaderMissing, run_async
from trimast.cli.leader import connect_to_leader
from trimast.cli.servers import exec_module
from trimast.net.leader_finder import LeaderFinder

_MIB: Final = 1024 * 1024


@dataclass(frozen=True, slots=True)
class BackupSummary:
    head: cluster_pb2.BackupHead
    size_bytes: int
    sha256: str


@click.command()
@masters_options
@click.option("--out", type=click.Path(path_type=Path, dir_okay=False), help="Output file.")
@click.option("--force", is_flag=True, help="Overwrite an existing file.")
@click.option(
    "--any",
    "any_master",
    is_flag=True,
    help="Use the most recent registry of any master, even without a leader. It may be stale.",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="Read the data directory of a stopped master instead of querying the cluster.",
)
@click.option(
    "--check",
    "checked",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Verify this backup and show its contents.",
)
def backup(
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    out: Path | None,
    force: bool,
    any_master: bool,
    data_dir: Path | None,
    checked: Path | None,
) -> None:
    """Back up the registry to a file. `trimast restore` creates a new cluster from it.

    The backup contains everything that the leader acknowledged before the command started.
    """
    if checked is not None:
        if out or data_dir:
            raise click.UsageError("--check cannot be combined with --out or --data-dir")
        exec_module("master.recovery", ("inspect", "--backup", str(checked)))
    if out is None:
        raise click.UsageError(
            "--out is missing: name the output file, as in --out registry.backup"
        )
    if data_dir is not None:
        replacing = ("--force",) if force else ()
        exec_module(
            "master.recovery",
            ("backup", "--data-dir", str(data_dir), "--out", str(out), *replacing),
        )
    if out.exists() and not force:
        raise InvalidUsage(
            f"{out} already exists; choose another name, or pass --force to overwrite it"
        )
    masters = resolve_masters(master, directory, timeout_s)
    written = run_async(lambda: _fetch(masters, out, any_master=any_master))
    head = written.head
    current = "current" if head.leading else "possibly stale"
    click.echo(
        f"{out}: {head.cluster_id} after entry {head.index} ({current}), by {head.master_id}: "
        f"{head.agents} agents, {head.frameworks} frameworks, {head.tasks} tasks; "
        f"{written.size_bytes} bytes, sha256 {written.sha256}",
        err=True,
    )


async def _fetch(masters: Masters, out: Path, *, any_master: bool) -> BackupSummary:
    draft = out.with_name(out.name + ".partial")
    try:
        asked = _any_master(masters) if any_master else connect_to_leader(masters)
        async with asked as stub:
            written = await _receive(stub, draft, any_master=any_master)
        draft.rename(out)
        _sync_directory(out.parent)
    except OSError as error:
        raise Failed(f"{error.filename or draft}: {error.strerror}") from error
    finally:
        draft.unlink(missing_ok=True)
    return written


@asynccontextmanager
async def _any_master(masters: Masters) -> AsyncIterator[cluster_pb2_grpc.ClusterStub]:
    """Connect to the reachable master with the highest applied index."""
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    best: tuple[int, str] | None = None
    try:
        for address in masters.addresses:
            stub = cluster_pb2_grpc.ClusterStub(finder.channel(address))
            try:
                reply = await stub.GetLeader(
                    cluster_pb2.GetLeaderRequest(), timeout=masters.timeout_s or 1
                )
            except grpc.aio.AioRpcError:
                continue
            best = max(best or (-1, ""), (reply.applied_index, address))
        if best is None:
            raise LeaderMissing(f"no master is reachable at {', '.join(masters.addresses)}")
        yield cluster_pb2_grpc.ClusterStub(finder.channel(best[1]))
    finally:
        await finder.close()


async def _receive(
    stub: cluster_pb2_grpc.ClusterStub, draft: Path, *, any_master: bool
) -> BackupSummary:
    head: cluster_pb2.BackupHead | None = None
    digest = hashlib.sha256()
    size_bytes = 0
    call = stub.Backup(cluster_pb2.BackupRequest(any_master=any_master))
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        async for reply in call:
            match reply.WhichOneof("part"):
                case "head":
                    head = reply.head
                case "data":
                    file.write(reply.data)
                    digest.update(reply.data)
                    size_bytes += len(reply.data)
                    _show_progress(size_bytes)
                case "end":
                    is_complete = (
                        reply.end.size_bytes == size_bytes
                        and reply.end.sha256 == digest.digest()
                        and head is not None
                    )
                    if not is_complete:
                        raise Failed(
                            "the backup was corrupted in transit and has been deleted; try again"
                        )
                    file.flush()
                    os.fsync(file.fileno())
                    assert head is not None
                    _clear_progress()
                    return BackupSummary(head, size_bytes, digest.hexdigest())
                case _:
                    raise Failed(
                        "cannot read the response of the master, which is newer than this client"
                    )
    raise Failed("the master stopped before the backup was complete; try again")


def _show_progress(size_bytes: int) -> None:
    if sys.stderr.isatty():
        click.echo(f"\r{size_bytes / _MIB:.1f} MiB", err=True, nl=False)


def _clear_progress() -> None:
    if sys.stderr.isatty():
        click.echo("\r\033[K", err=True, nl=False)


def _sync_directory(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
