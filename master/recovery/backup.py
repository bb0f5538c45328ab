"""Creates and verifies backups, and restores a data directory from one."""

import hashlib
import os
import sys
import time
from pathlib import Path
from typing import Final

import click

from master.recovery.data_directories import (
    Failed,
    InspectedDirectory,
    InvalidUsage,
    capture_for_restore,
    capture_registry,
    count_records,
    load_registry,
    registry_after,
)
from master.registry.state import RegistryState
from master.registry.summary import format_counts
from master.server.peers import MasterAddress, peers_from_text
from replication.config import ID_PATTERN, PeerAddress
from replication.membership import Configuration, Member
from replication.recovery.backup_file import (
    BackupFile,
    BackupHeader,
    BackupInfo,
    BackupRefused,
    backup_parts,
    write_backup,
)
from replication.recovery.inspection import READ_ERRORS, Findings
from replication.recovery.restored_directory import NUMBERS_SKIPPED, base_beyond, make_directory
from replication.storage.configuration_codec import MEMBERS_MAX, encode
from replication.storage.data_directory import IGNORED_FILES, locked
from replication.storage.files import OsDirectory
from replication.storage.identity import DataDirectoryRefused, Identity
from trimast.model.addresses import split_host_port
from trimast.model.ids import MasterId

_MIB: Final = 1024 * 1024


def verify_backup(path: Path) -> BackupInfo:
    """Verify a backup and return its description. Raises `Failed` if it is not intact."""
    try:
        return BackupFile(path).check()
    except BackupRefused as error:
        raise Failed(str(error)) from error


def back_up_directory(found: InspectedDirectory, out: Path, *, overwrite: bool) -> None:
    """Write a backup of all entries that this disk knows to be committed.

    Raises:
        Failed: The directory is damaged, or the backup cannot be written.
        InvalidUsage: The directory is in use, or the file already exists.
    """
    if found.in_use:
        raise InvalidUsage(
            f"{found.path} is in use by a running master; make the backup there: "
            "trimast backup --any --master HOST:PORT --out FILE"
        )
    findings = found.findings
    if not findings.is_sound or findings.log is None or findings.identity is None:
        raise Failed(f"{found.path} is damaged, or holds no log; see: trimast inspect {found.path}")
    header, state = _header_and_state(findings, found.path)
    try:
        parts = backup_parts(header, capture_registry(state).chunks())
        write_backup(out, parts, overwrite=overwrite, on_progress=_show_progress)
    except BackupRefused as error:
        raise InvalidUsage(str(error)) from error
    except OSError as error:
        raise Failed(f"{error.filename or out}: {error.strerror}") from error
    if sys.stderr.isatty():
        click.echo("\r\033[K", err=True, nl=False)


def _header_and_state(findings: Findings, path: Path) -> tuple[BackupHeader, RegistryState]:
    assert findings.log is not None
    assert findings.identity is not None
    index = findings.log.commit_index
    try:
        state = registry_after(findings, index)
    except READ_ERRORS as error:
        raise Failed(f"{path}: the registry cannot be read: {error}") from error
    header = BackupHeader(
        findings.identity.cluster_id,
        findings.configuration,
        index,
        findings.term_at(index) or 0,
        round(time.time() * 1000),
        findings.identity.replica_id,
        count_records(state).as_fields(),
    )
    return header, state


def _show_progress(size_bytes: int) -> None:
    if sys.stderr.isatty():
        click.echo(f"\r{size_bytes / _MIB:.1f} MiB", err=True, nl=False)


_ID_DIGITS: Final = 32


@click.command("restore")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="The data directory of this master; must be empty or not exist.",
)
@click.option("--id", "own_id", required=True, metavar="ID", help="The id of this master.")
@click.option(
    "--peers",
    required=True,
    metavar="ID=RAFT/GRPC/HTTP,...",
    help="All masters of the restored cluster, this one included, as for `trimast master`.",
)
@click.option(
    "--cluster", metavar="NAME", help="Name of the cluster. Defaults to the name in the backup."
)
@click.option(
    "--restore-id",
    default="",
    metavar="TEXT",
    help="Must be equal on all hosts. Use a new value if you restore the same backup again.",
)
def restore_command(
    file: Path, data_dir: Path, own_id: str, peers: str, cluster: str | None, restore_id: str
) -> None:
    """Make a master's data directory from a backup, to restore a lost cluster.

    Run the same command on the host of every master, each with its own --id, then start them. The
    masters of the lost cluster must never run again.
    """
    masters = _masters(peers, own_id)
    _check_empty(data_dir)
    info = verify_backup(file)
    cluster_id = cluster or info.header.cluster_id
    if not ID_PATTERN.fullmatch(cluster_id):
        raise InvalidUsage(f"--cluster {cluster_id!r} may contain only letters, digits and ._-")
    state = _registry(file, info)
    configuration = restored_configuration(info, masters, restore_id)
    identity = Identity(cluster_id, own_id, configuration.members[own_id].disk_id, 0)
    capture = capture_for_restore(state)
    try:
        data_dir.mkdir(parents=True, exist_ok=True)
        with locked(data_dir):
            make_directory(OsDirectory(data_dir), identity, configuration, capture)
    except DataDirectoryRefused as error:
        raise InvalidUsage(f"{data_dir}: {error}") from error
    except OSError as error:
        raise Failed(
            f"{error.filename or data_dir}: {error.strerror}; empty {data_dir} before you try again"
        ) from error
    click.echo(
        f"{data_dir}: {own_id} of cluster {cluster_id}, configuration "
        f"{configuration.number} ({', '.join(configuration.members)}), fingerprint "
        f"{hashlib.sha256(encode(configuration)).hexdigest()[:12]}\n  after entry "
        f"{info.header.index} of the lost cluster, which is entry "
        f"{configuration.base_index} of this one: "
        f"{format_counts(count_records(state).as_fields())}\nThe fingerprint must be the "
        "same on every master. Start the masters when all directories are made, and "
        "restore each only once."
    )


def restored_configuration(
    info: BackupInfo, masters: dict[MasterId, MasterAddress], restore_id: str
) -> Configuration:
    """Return the first configuration, which all masters derive from the same arguments."""
    base = base_beyond(info.header.index, info.header.term)
    return Configuration(
        # Exceed every number of the lost cluster, since replicas adopt the highest configuration.
        info.header.configuration.number + NUMBERS_SKIPPED,
        {
            str(name): Member(
                disk_id_of(info.sha256, restore_id, name),
                PeerAddress(*split_host_port(address.raft)),
                f"{address.grpc}/{address.http}",
            )
            for name, address in sorted(masters.items())
        },
        {},
        base.index,
        base.term,
    )


def disk_id_of(sha256: str, restore_id: str, replica_id: str) -> str:
    name = "\n".join((sha256, restore_id or sha256, replica_id))
    return hashlib.sha256(name.encode()).hexdigest()[:_ID_DIGITS]


def _masters(peers: str, own_id: str) -> dict[MasterId, MasterAddress]:
    try:
        masters = peers_from_text(filter(None, (peer.strip() for peer in peers.split(","))))
    except ValueError as error:
        raise InvalidUsage(f"--peers: {error}") from error
    if own_id not in masters:
        raise InvalidUsage(f"--peers must name all masters, but {own_id} is missing")
    bad = [name for name in masters if not ID_PATTERN.fullmatch(name)]
    if bad:
        raise InvalidUsage(f"--peers: {bad[0]!r} may contain only letters, digits and ._-")
    if len(masters) > MEMBERS_MAX:
        raise InvalidUsage(f"--peers names {len(masters)} masters; {MEMBERS_MAX} at most")
    return masters


def _check_empty(data_dir: Path) -> None:
    try:
        names = [name for name in os.listdir(data_dir) if name not in IGNORED_FILES]
    except FileNotFoundError:
        return
    except OSError as error:
        raise Failed(f"{data_dir} cannot be read: {error.strerror}") from error
    if names:
        raise InvalidUsage(
            f"{data_dir} is not empty ({sorted(names)[0]!r} is in it); name an empty directory, or "
            "move the files away"
        )


def _registry(file: Path, info: BackupInfo) -> RegistryState:
    try:
        return load_registry(info.header.index, BackupFile(file).chunks())
    except (*READ_ERRORS, BackupRefused) as error:
        raise Failed(f"{file}: the registry in it cannot be read: {error}") from error
