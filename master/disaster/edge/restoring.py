"""`trimast restore`: makes a master's data directory from a backup."""

import hashlib
import os
from pathlib import Path
from typing import Final

import click

from master.disaster.edge.backing_up import verify_backup
from master.disaster.edge.failing import Failed, InvalidUsage
from master.disaster.edge.registry_reading import capture_for_restore, count_records, load_registry
from master.edge.directory import MasterAddress
from master.edge.peers_text import host_and_port, peers_from_text
from master.registry.counting import format_counts
from master.registry.state import RegistryState
from replication.config import ID_PATTERN, PeerAddress
from replication.engine.disk.configuration_codec import MEMBERS_MAX, encode
from replication.engine.disk.data_directory import IGNORED_FILES, locked
from replication.engine.disk.files import OsDirectory
from replication.engine.disk.identity import DataDirectoryRefused, Identity
from replication.engine.rescue.backup_file import BackupFile, BackupInfo, BackupRefused
from replication.engine.rescue.inspecting import READ_ERRORS
from replication.engine.rescue.restored_directory import (
    NUMBERS_SKIPPED,
    base_beyond,
    make_directory,
)
from replication.membership import Configuration, Member
from trimast.model.ids import MasterId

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
                PeerAddress(*host_and_port(address.raft)),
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
