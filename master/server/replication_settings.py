"""Derives the settings of the replicated log, and stores the last known members for recovery."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import asdict, astuple

from trimast.auth.identity_directory import (
    CA_FILE,
    CERTIFICATE_FILE,
    FOUNDING_FILE,
    KEY_FILE,
    MASTERS_FILE,
    SEAL_FILE,
    masters_in,
    write_masters,
)
from trimast.auth.provisioning import read_provisioning
from trimast.master.config import MasterConfig
from trimast.master.server.peers import MasterAddress, PeerDirectory, peers_from_text
from trimast.model.addresses import host_in, is_wildcard, join_host_port, split_host_port
from trimast.model.ids import MasterId
from trimast.model.releases import COMMAND_VERSION, OLDEST_PEER_VERSION
from trimast.model.version import VERSION
from trimast.net.server.listener import find_address_towards, is_foreign_address
from trimast.process.clock import wall_ms
from trimast.process.fair_threads import FairThreads
from trimast.replication.config import PeerAddress, ReplicationConfig, TlsFiles

log = structlog.get_logger()

COMMANDS_PER_ITERATION_MAX: Final = 100
"""A leader needs about 0.1 ms to apply a command and notify clients.

Large commands count as several (`weight_of`). A lower limit is costly: 25 reduces launches per
second by a third.
"""


def follow_address(config: MasterConfig) -> MasterConfig:
    """Return the settings with the new address of a machine that has moved."""
    if not config.follow_address or not is_foreign_address(config.host):
        return config
    others = [
        host_in(master.raft) for name, master in named_masters(config).items() if name != config.id
    ]
    host = find_address_towards([*others, config.host])
    if host is None:
        return config  # The network may not be up yet. The start fails, and is repeated.
    log.warning("address_changed", old=config.host, new=host)
    return replace(config, host=host)


def named_masters(config: MasterConfig) -> dict[MasterId, MasterAddress]:
    """Return this master's own addresses, and those of the others until the log has a list.

    Raises:
        ValueError: A setting is invalid.
    """
    own_id = MasterId(config.id)
    peers = peers_from_text(config.peers)
    last = {}
    # The founding file has the identities of all provisioned masters, but `peers` may name fewer.
    if config.identity is not None and not (peers and (config.identity / FOUNDING_FILE).exists()):
        last = read_last_members(config.identity)
    host = config.advertise or config.host
    if is_wildcard(host) and own_id in last:
        host = host_in(last[own_id].raft)
    ports = (config.raft_port, config.grpc_port, config.http_port)
    own_address = MasterAddress(*(join_host_port(host, port) for port in ports))
    if not config.advertise:
        own_address = peers.get(own_id, own_address)
    return {**last, **peers, own_id: own_address}


def check_members_known(config: MasterConfig) -> None:
    """Raise ValueError if a master that has lost its data would start a second cluster."""
    identity = config.identity
    if identity is None or config.peers or not (identity / SEAL_FILE).exists():
        return
    if not read_last_members(identity) and not any(config.data_dir.glob("*")):
        raise ValueError(
            f"{config.data_dir} is empty, and {identity / MASTERS_FILE} does not name the other "
            "masters: run `trimast join` again"
        )


def replication_config(config: MasterConfig) -> ReplicationConfig:
    """Return the configuration of the replicated log.

    Raises:
        ValueError: A setting is invalid. The message names the setting and its valid format.
    """
    masters = named_masters(config)
    own_address = masters[MasterId(config.id)]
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
        advertised=_advertised(own_address),
        announces=config.identity is not None and is_reachable(own_address),
        zone=config.zone,
        can_bootstrap=_has_right_to_found(config.identity),
        tls=_tls_files(config.identity),
        insecure=config.raft_insecure,
        allow_users=config.allow_users,
        snapshot_after_bytes=config.snapshot_after_bytes,
        disk_reserve_bytes=config.disk_reserve_bytes,
        # Builds between two releases have the older version, but may store new fields.
        state_format=f"{VERSION}+{COMMAND_VERSION}",
        command_version=COMMAND_VERSION,
        oldest_command_version=OLDEST_PEER_VERSION,
        election_timeout_min_ms=config.election_timeout_min_ms,
        election_timeout_max_ms=config.election_timeout_max_ms,
        entry_weight_max=COMMANDS_PER_ITERATION_MAX,
        apply_batch_commands_max=COMMANDS_PER_ITERATION_MAX,
    )


def _has_right_to_found(identity: Path | None) -> bool:
    """Return False for old provisioned files: their empty cluster would undo all revocations."""
    provisioning = None if identity is None else read_provisioning(identity)
    return provisioning is None or wall_ms() < provisioning.founds_until_ms


def _advertised(own_address: MasterAddress) -> PeerAddress | None:
    """Return the advertised address, or None for an ephemeral port, which peers cannot know."""
    if own_address.raft.endswith(":0"):
        return None
    return PeerAddress(*split_host_port(own_address.raft))


def is_reachable(master: MasterAddress) -> bool:
    """Return whether other machines can use these addresses, so that they may be announced."""
    return not any(
        address.endswith(":0") or is_wildcard(host_in(address)) for address in astuple(master)
    )


def _tls_files(directory: Path | None) -> TlsFiles | None:
    if directory is None:
        return None
    return TlsFiles(directory / CA_FILE, directory / CERTIFICATE_FILE, directory / KEY_FILE)


# Stores the cluster's members next to the certificate, for recovery after a disk loss.
#
# The settings that `trimast init` and `trimast join` write name no peers. Without this file, a
# master whose data directory was wiped would start a new cluster instead of fetching the data from
# the other masters. Commands on this machine read the file too.

_CHECK_EVERY_S: Final = 1.0


async def persist_members(
    identity_dir: Path, directory: PeerDirectory, epoch_begun: asyncio.Event
) -> None:
    """Keep the addresses in the identity directory up to date. Run until cancelled.

    Args:
        identity_dir: The directory that holds the certificate.
        epoch_begun: Is set for each new epoch, which follows each change of the members. The
            periodic check would be too late for a master that is killed right after a join.
    """
    disk = FairThreads("members")
    written = await disk.run(read_last_members, identity_dir)
    while True:
        now = dict(directory.masters)
        if now != written:
            with suppress(OSError):  # The directory may be read-only, as in a container, or full.
                addresses = {str(name): asdict(address) for name, address in now.items()}
                await disk.run(write_masters, identity_dir, addresses)
                written = now
        with suppress(TimeoutError):
            async with asyncio.timeout(_CHECK_EVERY_S):
                await epoch_begun.wait()
        epoch_begun.clear()


def read_last_members(identity_dir: Path) -> dict[MasterId, MasterAddress]:
    """Return the stored members, or {} if they are unknown."""
    try:
        found = masters_in(identity_dir)
        return {MasterId(name): MasterAddress(**address) for name, address in found.items()}
    except TypeError:
        return {}
