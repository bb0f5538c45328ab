"""`trimast recover find-entry` and `void-entry`: the way out if one log entry stops all masters."""

import multiprocessing
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path

import click

from trimast.master.recovery.data_directories import (
    Failed,
    InvalidUsage,
    as_owner_of,
    inspect_directory,
)
from trimast.master.registry.outcome import Outcome
from trimast.master.server.registry_codec import command_from_bytes
from trimast.master.server.registry_log import RegistryLog
from trimast.model.strings import printable
from trimast.net.grpc.messages import BadMessage
from trimast.replication.recovery.inspection import Findings
from trimast.replication.storage.data_directory import locked
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.identity import DataDirectoryRefused
from trimast.replication.storage.voided_entries import load_voided, void_entry


@click.command("find-entry")
@click.argument("data_dir", type=click.Path(path_type=Path))
@click.option(
    "--limit",
    "limit_s",
    type=click.FloatRange(min=0.1, max=3600),
    default=10.0,
    show_default=True,
    help="Seconds after which a command counts as hanging.",
)
def find_entry_command(data_dir: Path, limit_s: float) -> None:
    """Replay a master's log, and name the first entry that hangs or crashes. Changes nothing.

    Exit code 1 if there is no such entry.
    """
    findings = _read_log(data_dir)
    found = find_poisoned_entry(findings, limit_s)
    if found is None:
        raise Failed(f"all entries in {data_dir} can be applied; try another master's directory")
    index, description = found
    others = len(findings.commands_between(index, index)) - 1
    click.echo(f"entry {index} cannot be applied: {printable(description)}")
    click.echo(f"other commands in that entry: {others}")
    click.echo("stop all masters, then run on each of them:")
    click.echo(
        f"  trimast recover void-entry DATA_DIR --index {index} --term {findings.term_at(index)}"
    )


@click.command("void-entry")
@click.argument("data_dir", type=click.Path(path_type=Path))
@click.option(
    "--index", required=True, type=click.IntRange(min=2, max=2**62), help="From `find-entry`."
)
@click.option(
    "--term", required=True, type=click.IntRange(min=1, max=2**62), help="From `find-entry`."
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def void_entry_command(data_dir: Path, index: int, term: int, yes: bool) -> None:
    """Make a stopped master skip one log entry. Run it on every master before you start any."""
    _read_log(data_dir)  # Locking would create a file in a directory that is no data directory.
    try:
        with as_owner_of(data_dir), locked(data_dir):
            directory = OsDirectory(data_dir)
            if (index, term) not in load_voided(directory):
                click.echo(_describe_effect(_read_log(data_dir), index=index, term=term))
                if not yes:
                    click.confirm(f"Void entry {index} in {data_dir}?", abort=True, err=True)
                void_entry(directory, index=index, term=term)
    except DataDirectoryRefused as error:
        raise InvalidUsage(str(error)) from error
    except OSError as error:
        raise Failed(f"{data_dir}: {error.strerror}; correct that, and run this again") from error
    click.echo(f"{data_dir}: entry {index} is void; start the masters when it is void on all")


def _read_log(data_dir: Path) -> Findings:
    findings = inspect_directory(data_dir).findings
    if findings.log is None:
        raise Failed(f"{data_dir} has no readable log; see: trimast inspect {data_dir}")
    return findings


def _describe_effect(findings: Findings, *, index: int, term: int) -> str:
    """Return what voiding an entry would do on this master. Raises Failed if it is impossible."""
    assert findings.log is not None
    snapshot = findings.newest_snapshot
    if snapshot is not None and snapshot.index >= index:
        raise Failed(
            f"this master has applied entry {index}, and its snapshot includes it; if the others"
            " void it, move this directory away, so that the master copies their state"
        )
    found_term = findings.term_at(index)
    if found_term != term:
        if index <= findings.log.commit_index:
            raise InvalidUsage(f"--term: entry {index} has the term {found_term}, not {term}")
        return f"this log does not have entry {index} of term {term}; it is skipped if it arrives"
    commands = findings.commands_between(index, index)
    if not commands:
        raise InvalidUsage(
            f"--index: entry {index} has no commands; see: trimast recover find-entry"
        )
    return f"commands in entry {index} that will have no effect: {len(commands)}"


class _ReportingRegistry(RegistryLog):
    """Reports each command before it is decoded, and again before it is applied."""

    def __init__(self, reports: Connection) -> None:
        super().__init__()
        self._reports = reports

    def apply(self, index: int, data: bytes) -> Outcome:
        self._reports.send((index, "a command that cannot be decoded"))
        with suppress(BadMessage):
            entry = command_from_bytes(data)
            self._reports.send((index, f"{entry.command}, by {entry.by or 'the leader'}"))
        return super().apply(index, data)


def find_poisoned_entry(findings: Findings, limit_s: float) -> tuple[int, str] | None:
    """Return the index and a description of the first command that hangs or crashes, or None.

    Raises:
        Failed: The snapshot cannot be loaded.
    """
    assert findings.log is not None
    # Only a process can be stopped whatever it does. An offline command has no gRPC threads.
    context = multiprocessing.get_context("fork")
    reader, writer = context.Pipe(duplex=False)
    arguments = (findings.log.last_index, _ReportingRegistry(writer))
    replay = context.Process(target=findings.replay_to, args=arguments)
    replay.start()
    writer.close()
    latest: tuple[int, str] | None = None
    try:
        # Loading the snapshot comes first, and may take any time.
        timeout_s: float | None = None
        while reader.poll(timeout_s):
            latest = reader.recv()
            timeout_s = limit_s
    except EOFError:
        replay.join()
    finally:
        reader.close()
        replay.kill()
        replay.join()
    if replay.exitcode == 0:
        return None
    if latest is None:
        raise Failed("the snapshot cannot be loaded; try another master's directory")
    return latest
