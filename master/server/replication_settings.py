"""Derives the settings of the replicated log, and stores the last known members for recovery."""

import asyncio
import json
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final

from master.config import MasterConfig
from master.registry.versions import COMMAND_VERSION
from master.server.peers import MasterAddress, PeerDirectory, peers_from_text
from replication.config import PeerAddress, ReplicationConfig, TlsFiles
from trimast.auth.identity_directory import CA_FILE, CERTIFICATE_FILE, KEY_FILE, write_private
from trimast.model.addresses import join_host_port, split_host_port
from trimast.model.ids import MasterId
from trimast.model.version import VERSION

COMMANDS_PER_ITERATION_MAX: Final = 100
"""A leader needs about 0.1 ms to apply a command and notify clients.

Large commands count as several (`weight_of`). A lower limit is costly: 25 reduces launches per
second by a third.
"""


def named_masters(config: MasterConfig) -> dict[MasterId, MasterAddress]:
    if config.peers:
        last = {} if config.identity is None else read_last_members(config.identity)
        return {**last, **peers_from_text(config.peers)}
    own = MasterAddress(
        raft=join_host_port(config.host, config.raft_port),
        grpc=join_host_port(config.host, config.grpc_port),
        http=join_host_port(config.host, config.http_port),
    )
    return {MasterId(config.id): own}


def replication_config(config: MasterConfig) -> ReplicationConfig:
    """Return the configuration of the replicated log.

    Raises:
        ValueError: A setting is invalid. The message names the setting and its valid format.
    """
    masters = named_masters(config)
    return ReplicationConfig(
        cluster_id=config.cluster,
        replica_id=config.id,
        data_directory=config.data_dir,
        listen_host=config.host,
        listen_port=config.raft_port,
        peers={
            master_id: PeerAddress(*split_host_port(address.raft))
            for master_id, address in masters.items()
            if master_id != config.id
        },
        notes={master_id: address.note for master_id, address in masters.items()},
        advertised=_advertised(masters[MasterId(config.id)]),
        tls=_tls_files(config.identity),
        insecure=config.raft_insecure,
        allow_users=config.allow_users,
        snapshot_after_bytes=config.snapshot_after_bytes,
        disk_reserve_bytes=config.disk_reserve_bytes,
        state_format=VERSION,
        command_version=COMMAND_VERSION,
        election_timeout_min_ms=config.election_timeout_min_ms,
        election_timeout_max_ms=config.election_timeout_max_ms,
        entry_weight_max=COMMANDS_PER_ITERATION_MAX,
        apply_batch_commands_max=COMMANDS_PER_ITERATION_MAX,
    )


def _advertised(own: MasterAddress) -> PeerAddress | None:
    """Return the advertised address, or None for an ephemeral port, which peers cannot know."""
    if own.raft.endswith(":0"):
        return None
    return PeerAddress(*split_host_port(own.raft))


def _tls_files(directory: Path | None) -> TlsFiles | None:
    if directory is None:
        return None
    return TlsFiles(directory / CA_FILE, directory / CERTIFICATE_FILE, directory / KEY_FILE)


# Stores the cluster's members next to the certificate, for recovery after a disk loss.
#
# The settings that `trimast init` writes name only the first master. If that master's data
# directory were wiped, it would start a new cluster instead of fetching the data from the other
# masters.

MEMBERS_FILE: Final = "members.json"
_CHECK_EVERY_S: Final = 1.0


async def persist_members(identity_dir: Path, directory: PeerDirectory) -> None:
    """Keep the members file up to date. Run until cancelled.

    Args:
        identity_dir: The directory that holds the certificate.
    """
    written = read_last_members(identity_dir)
    while True:
        now = dict(directory.masters)
        if now != written:
            text = json.dumps({name: asdict(address) for name, address in now.items()}, indent=2)
            with suppress(OSError):  # The directory may be read-only, as in a container, or full.
                write_private(identity_dir / MEMBERS_FILE, text.encode())
                written = now
        await asyncio.sleep(_CHECK_EVERY_S)


def read_last_members(identity_dir: Path) -> dict[MasterId, MasterAddress]:
    """Return the stored members, or {} if they are unknown."""
    try:
        found = json.loads((identity_dir / MEMBERS_FILE).read_bytes())
        return {MasterId(name): MasterAddress(**address) for name, address in found.items()}
    except (OSError, ValueError, TypeError, AttributeError):
        return {}
