"""Makes the files of a master from a backup.

`trimast init --restore` restores a cluster with certificates, and `trimast restore` one without.
"""

import hashlib
import json
import os
import shutil
import sys
from collections.abc import Mapping
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from itertools import count, groupby
from operator import attrgetter
from pathlib import Path
from typing import BinaryIO, Final

import click
from msgspec.structs import asdict, replace

from trimast.auth.authority import (
    DAYS,
    KEY_BYTES,
    Authority,
    Issued,
    NoAuthority,
    Seal,
    authority_to_json,
    key_to_pem,
    new_key,
    sealed_authority,
)
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import (
    AUTHORITY_FILE,
    CA_FILE,
    SEAL_FILE,
    write_identity,
    write_private,
)
from trimast.auth.known_clusters import clusters_directory
from trimast.auth.replacement import choose_next_authority
from trimast.master.auth.audit import AuditLog
from trimast.master.auth.keyring import reseal_authority, with_former_keys
from trimast.master.recovery.archive import CONTENT_DIRECTORY, NO_SECRETS_KEY, format_incomplete
from trimast.master.recovery.backup import LACKS_AUTHENTICATION, VerifiedBackup, open_backup
from trimast.master.recovery.data_directories import (
    Failed,
    InvalidUsage,
    as_owner_of,
    count_records,
)
from trimast.master.recovery.encryption import key_option
from trimast.master.recovery.registry_counts import format_counts
from trimast.master.registry.access.auth import LOGINS_MAX
from trimast.master.registry.access.auth_state import AccessState
from trimast.master.registry.cluster.restore import begin_restored_cluster, hold_work, note_gap
from trimast.master.registry.snapshot import capture
from trimast.master.server.peers import MasterAddress, peers_from_text
from trimast.master.server.registry_log import CapturedRegistry
from trimast.model.access import AuthorityRecord, Grant, IdentityRecord, Level
from trimast.model.addresses import split_host_port
from trimast.model.identity import Identity, IdentityKind
from trimast.model.ids import MasterId
from trimast.model.units import format_iso_timestamp, format_timestamp
from trimast.process.clock import wall_ms
from trimast.replication.config import ID_PATTERN, PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.recovery.restored_directory import base_beyond, make_directory
from trimast.replication.storage.configuration_codec import MEMBERS_MAX, encode
from trimast.replication.storage.data_directory import IGNORED_FILES, locked
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.identity import DataDirectoryRefused
from trimast.replication.storage.identity import Identity as DiskIdentity

_ID_DIGITS: Final = 32
_SUFFIX_BYTES: Final = 3
_CLOCK_SKEW_MS: Final = 60_000
"""How far this machine's clock may be behind that of the master that made the backup."""
_STARTED_WITHIN_S: Final = 3_600

_file_argument = click.argument("file", type=click.Path())
_data_dir_option = click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="The data directory of this master; must be empty or not exist.",
)
_id_option = click.option(
    "--id", "own_id", required=True, metavar="ID", help="The id of this master."
)
_peers_option = click.option(
    "--peers",
    required=True,
    metavar="ID=RAFT/GRPC/HTTP,...",
    help="All masters of the restored cluster, this one included, as for `trimast master`.",
)


@click.command("restore")
@_file_argument
@_data_dir_option
@_id_option
@_peers_option
@click.option(
    "--started-at",
    "started_at_s",
    type=int,
    metavar="SECONDS",
    help="Unix time at which this restore began. It must be equal for all masters.",
)
@click.option(
    "--secrets-key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Where to write the key of the secrets, if the backup is encrypted and has secrets.",
)
@key_option
def restore_command(
    file: str,
    data_dir: Path,
    own_id: str,
    peers: str,
    started_at_s: int | None,
    secrets_key: Path | None,
    key_file: str,
) -> None:
    """Make a master's data directory from the backup of a cluster without certificates.

    Run the same command on the host of every master, each with its own --id, then start them. The
    masters of the lost cluster must never run again. A cluster with certificates is restored by
    `trimast init --restore`.
    """
    masters = _parse_masters(peers, own_id)
    now_s = wall_ms() // 1000
    _check_empty(data_dir)
    with open_backup(file, key_file) as backup:
        if backup.authorities:
            raise InvalidUsage(
                f"{file} is the backup of a cluster with certificates; restore it with: "
                f"trimast init --restore {file}"
            )
        if started_at_s is None and len(masters) == 1:
            started_at_s = now_s
        if started_at_s is None or abs(started_at_s - now_s) > _STARTED_WITHIN_S:
            raise InvalidUsage(
                "all masters must continue from the same recent time: pass "
                f"--started-at {now_s} for each of them"
            )
        _check_clock(backup, started_at_s * 1000)
        _write_secrets_key(backup, secrets_key)
        configuration = _write_data(backup, data_dir, own_id, masters, started_at_s * 1000)
    _warn_if_incomplete(backup)
    click.echo(
        f"{data_dir}: {own_id} of cluster {backup.info.header.cluster_id} "
        f"({', '.join(configuration.members)}), fingerprint "
        f"{hashlib.sha256(encode(configuration)).hexdigest()[:12]}\n  {_describe(backup)}\n"
        "The fingerprint must be the same on every master. Start the masters when all directories "
        "are made.\nWork is held until you release it, which kills the tasks that are newer than "
        "the backup: see trimast hold list"
    )


@click.command("first-master", hidden=True)
@_file_argument
@_data_dir_option
@click.option("--id", "chosen_id")
@click.option("--addresses", required=True)
@click.option("--identity", required=True, type=click.Path(path_type=Path))
@click.option("--user", required=True)
@click.option("--cluster")
@click.option("--ca-files", nargs=2, type=click.File("rb"))
@click.option("--generate", is_flag=True)
@click.option("--ca-fingerprint")
@key_option
def first_master_command(
    file: str,
    data_dir: Path,
    chosen_id: str | None,
    addresses: str,
    identity: Path,
    user: str,
    cluster: str | None,
    ca_files: tuple[BinaryIO, BinaryIO] | None,
    generate: bool,
    ca_fingerprint: str | None,
    key_file: str,
) -> None:
    """Write a master's data and identity, and an administrator's login, for `init --restore`."""
    now_ms = wall_ms()
    _check_empty(data_dir)
    with open_backup(file, key_file, cluster) as backup:
        name = backup.info.header.cluster_id
        access = backup.state.access
        login = clusters_directory() / name
        _check_cluster(file, backup, cluster)
        _confirm_origin(file, backup, ca_fingerprint)
        authority = _choose_authority(backup, ca_files, generate=generate)
        _check_login(file, login, [authority, *backup.authorities])
        _check_clock(backup, now_ms)
        # The lost disks have the old seal, so it must not open the authorities of the future.
        seal = Seal(os.urandom(KEY_BYTES))
        _reseal(backup, seal)
        if authority is not backup.authorities[0]:
            access.authorities = (AuthorityRecord(*sealed_authority(authority, seal)),)
        revoke_lost_masters(access)
        # The backup knows neither the masters that joined later, nor those of earlier restores.
        own_id = chosen_id or f"{access.new_master_id()}-{os.urandom(_SUFFIX_BYTES).hex()}"
        if own_id in access.retired_masters:
            raise InvalidUsage(f"{own_id} is the id of a lost master; choose another id")
        masters = _parse_masters(f"{own_id}={addresses}", own_id)
        own_addresses = masters[MasterId(own_id)]
        user = choose_administrator(access, user)
        access.grants.setdefault(user, Grant(Level.ADMIN))
        where = {own_id: asdict(own_addresses)}
        issued = {
            identity: _enroll(backup, authority, IdentityKind.MASTER, own_id, addresses),
            login: _enroll(backup, authority, IdentityKind.USER, user),
        }
        access.version += 1
        _write_data(backup, data_dir, own_id, masters, now_ms, user=user)
    try:
        with as_owner_of(identity):
            identity.mkdir(mode=0o700, parents=True, exist_ok=True)
        signing = access.authorities[0]
        write_private(identity / SEAL_FILE, seal.key)
        stored = authority_to_json(signing.certificate_pem, signing.sealed_key)
        write_private(identity / AUTHORITY_FILE, stored)
        for directory, credentials in issued.items():
            write_identity(
                directory,
                authorities_pem=access.authorities_pem,
                certificate_pem=credentials.certificate_pem,
                key_pem=credentials.key_pem,
                masters=where,
            )
    except OSError as error:
        raise Failed(f"{error.filename}: {error.strerror}") from error
    _warn_if_incomplete(backup)
    result = {"cluster": name, "master_id": own_id, "user": user}
    click.echo(json.dumps(result | {"description": _describe(backup)}))


def _choose_authority(
    backup: VerifiedBackup, ca_files: tuple[BinaryIO, BinaryIO] | None, *, generate: bool
) -> Authority:
    """Return the authority of the backup, or its replacement if one is needed or requested."""
    current = backup.authorities[0]
    now = datetime.now(UTC)
    if current.not_after <= now:
        click.echo(
            f"the certificate authority of the backup expired on {current.not_after:%Y-%m-%d}, so "
            "the restored cluster needs a new one",
            err=True,
        )
    elif ca_files is None and not generate:
        return current
    files = None
    if ca_files is not None:
        chain, key = ca_files
        files = (chain.read(), key.read())
    cluster = backup.info.header.cluster_id
    try:
        wanted = choose_next_authority(
            cluster, current.certificate_pem, files, generate=generate, now=now
        )
    except NoAuthority as error:
        raise InvalidUsage(str(error)) from error
    return current.appoint(wanted)


def _reseal(backup: VerifiedBackup, seal: Seal) -> None:
    """Encrypt the authorities, secrets and tokens of a backup with another registry key."""
    access = backup.state.access
    old_seal = with_former_keys(backup.seal_key, access.lockout)
    access.authorities = tuple(
        reseal_authority(record, old_seal, seal) for record in access.authorities
    )
    for key, secret in list(backup.state.secrets.items()):
        backup.state.secrets[key] = replace(secret, sealed=seal.close(old_seal.open(secret.sealed)))
    sets = backup.state.jobs.variables.sets
    for digest, variables in list(sets.items()):
        sets[digest] = replace(variables, sealed=seal.close(old_seal.open(variables.sealed)))
    for digest, token in list(access.tokens.items()):
        if token.template is not None:
            sealed_key = seal.close(old_seal.open(token.template.sealed_key))
            terms = replace(token.template, sealed_key=sealed_key)
            access.tokens[digest] = replace(token, template=terms)
    if access.provider is not None and access.provider.sealed_secret:
        sealed_secret = seal.close(old_seal.open(access.provider.sealed_secret))
        access.provider = replace(access.provider, sealed_secret=sealed_secret)
    for login, renewal in list(access.renewals.items()):
        sealed_token = seal.close(old_seal.open(renewal.sealed_token))
        access.renewals[login] = replace(renewal, sealed_token=sealed_token)
    if access.lockout is not None:
        stolen = reseal_authority(access.lockout.stolen_authority, old_seal, seal)
        # After its rotation, a lockout only encrypts the secrets again, which has happened here.
        is_finished = access.lockout.is_finished or len(access.authorities) == 1
        access.lockout = replace(
            access.lockout,
            stolen_authority=stolen,
            wrapped_keys=(),
            former_keys=(),
            is_finished=is_finished,
        )


def revoke_lost_masters(access: AccessState) -> None:
    """Revoke all masters, and the tokens for masters and users, which may have been used since.

    Tokens for agents stay, because provisioned agents join with one whenever they are replaced.
    """
    access.revoke_other_masters(None)
    access.sessions.clear()  # Links may have been used since, too.
    tokens = access.tokens.items()
    access.tokens = {digest: token for digest, token in tokens if token.kind is IdentityKind.AGENT}


def choose_administrator(access: AccessState, wanted: str) -> str:
    """Return `wanted`, or a similar name if that would promote or readmit another user."""

    def is_usable(name: str) -> bool:
        if name in access.members:
            return False  # The provider could take the permissions away.
        grant = access.grants.get(name)
        if grant is not None:
            return grant.level is Level.ADMIN
        is_known = (IdentityKind.USER, name) in access.identities
        return not is_known and name not in access.revoked_users

    if is_usable(wanted):
        return wanted
    names = (f"{wanted}-{number}" for number in count(2))
    return next(filter(is_usable, names))


def _enroll(
    backup: VerifiedBackup, authority: Authority, kind: IdentityKind, name: str, addresses: str = ""
) -> Issued:
    """Add a new key for this name to the registry of the backup, and certify it."""
    access = backup.state.access
    key = new_key()
    keys = tuple[bytes, ...]()
    if (known := access.identities.get((kind, name))) is not None:
        access.end_logins(known.keys[: 1 - LOGINS_MAX])
        keys = known.keys[1 - LOGINS_MAX :]
    keys = (*keys, key_digest(key.public_key()))
    access.put_identity(IdentityRecord(kind, name, keys, addresses, enrolled_at_ms=wall_ms()))
    identity = Identity(backup.info.header.cluster_id, kind, name)
    now = datetime.now(UTC)
    certificate = authority.certify(identity, key.public_key(), now=now, days=DAYS[kind])
    return Issued(certificate, key_to_pem(key))


def _check_cluster(file: str, backup: VerifiedBackup, expected: str | None) -> None:
    name = backup.info.header.cluster_id
    if expected not in {None, name}:
        raise Failed(f"{file} is a backup of the cluster {name}, not of {expected}")
    if not backup.authorities:
        raise InvalidUsage(
            f"{file} is the backup of a cluster without certificates; restore it with: "
            f"trimast restore {file}"
        )


def _confirm_origin(file: str, backup: VerifiedBackup, expected: str | None) -> None:
    """Let the operator vouch for a backup that is not authenticated.

    A forger cannot use the cluster's authority, since a backup must have its private key.
    """
    found = backup.ca_fingerprint
    if expected is not None:
        if expected.replace(":", "").upper() != found.replace(":", ""):
            raise Failed(f"the CA in {file} has another fingerprint, {found}; use another backup")
        return
    if backup.is_authenticated:
        return
    comparison = "openssl x509 -noout -fingerprint -sha256 -in ca.pem"
    if backup.is_suspect:
        raise Failed(
            f"{file} {LACKS_AUTHENTICATION}. Use another backup, or pass --ca-fingerprint with "
            f"the output of this command in the directory of a login that you trust: {comparison}"
        )
    click.echo(
        f"warning: {file} is not authenticated. The SHA-256 fingerprint of its CA is\n    {found}\n"
        f"Confirm it in the directory of a login that you trust: {comparison}",
        err=True,
    )
    if sys.stdin.isatty():
        click.confirm("Is it the same?", abort=True, err=True)


def _check_login(file: str, login: Path, authorities: list[Authority]) -> None:
    name = login.name
    try:
        trusted = (login / CA_FILE).read_bytes()
    except OSError:
        return
    if not any(authority.certificate_pem in trusted for authority in authorities):
        raise Failed(
            f"you are logged in to a cluster named {name} that has another certificate authority: "
            f"{file} belongs to another cluster, or is older than a rotation of the authority. To "
            f"restore it anyway, move {login} away"
        )


def _check_clock(backup: VerifiedBackup, now_ms: int) -> None:
    made_at_ms = backup.info.header.made_at_ms
    if now_ms < made_at_ms - _CLOCK_SKEW_MS:
        raise Failed(
            f"the backup was made at {format_timestamp(made_at_ms)}, "
            f"but it is {format_timestamp(now_ms)} "
            "here. Fencing numbers continue from the time: set the clock, then try again"
        )


def _write_data(
    backup: VerifiedBackup,
    data_dir: Path,
    own_id: str,
    masters: Mapping[MasterId, MasterAddress],
    now_ms: int,
    *,
    user: str = "",
) -> Configuration:
    """Fill an empty data directory. All masters derive the same one from the same arguments."""
    header = backup.info.header
    base = base_beyond(header.index, header.term, header.configuration.number, now_ms)
    members = {
        str(name): Member(
            hashlib.sha256(f"{backup.info.sha256} {now_ms} {name}".encode()).hexdigest()[
                :_ID_DIGITS
            ],
            PeerAddress(*split_host_port(address.raft)),
            address.note,
        )
        for name, address in sorted(masters.items())
    }
    configuration = Configuration(base.number, members, {}, base.index, base.term)
    snapshot = hold_work(
        begin_restored_cluster(capture(backup.state), now_ms),
        backup_at_ms=header.made_at_ms,
        base_index=base.index,
    )
    snapshot = note_gap(snapshot, last_index=header.index, base_index=base.index)
    origin = f"the backup of {format_iso_timestamp(header.made_at_ms)}, after entry {header.index}"
    audit_lines = backup.read_audit_log()
    identity = DiskIdentity(header.cluster_id, own_id, members[own_id].disk_id, 0)
    try:
        with ExitStack() as lock:
            with as_owner_of(data_dir):
                data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
                lock.enter_context(locked(data_dir))
            _check_empty(data_dir)
            try:
                with as_owner_of(data_dir):
                    directory = OsDirectory(data_dir)
                    make_directory(directory, identity, configuration, CapturedRegistry(snapshot))
                    (data_dir / CONTENT_DIRECTORY).mkdir(mode=0o700)
                    audit_log = AuditLog(data_dir)
                    if audit_lines:
                        audit_log.record_snapshot(header.index, header.made_at_ms)
                        audit_log.fill_gaps(audit_lines, header.index)
                    audit_log.record_restore(base.index, now_ms, user, origin)
                    audit_log.sync()
                # Only root may be able to read the backup.
                _write_files(backup, data_dir / CONTENT_DIRECTORY)
            except BaseException:
                with as_owner_of(data_dir):
                    shutil.rmtree(data_dir, ignore_errors=True)  # It was empty.
                raise
    except DataDirectoryRefused as error:
        raise InvalidUsage(f"{data_dir}: {error}") from error
    except OSError as error:
        raise Failed(f"{error.filename or data_dir}: {error.strerror}") from error
    return configuration


def _write_secrets_key(backup: VerifiedBackup, path: Path | None) -> None:
    if not backup.seal_key:
        return
    if path is None:
        raise InvalidUsage(
            "the backup has secrets: pass --secrets-key FILE, where their key is written, and start"
            " the master with the same option"
        )
    try:
        if path.exists() and path.read_bytes() != backup.seal_key:
            raise InvalidUsage(f"{path} contains another key; move it away, or name another file")
        write_private(path, backup.seal_key)
    except OSError as error:
        raise Failed(f"{path}: {error.strerror}") from error


def _write_files(backup: VerifiedBackup, directory: Path) -> None:
    with closing(backup.read_files()) as all_pieces:
        for name, pieces in groupby(all_pieces, attrgetter("name")):
            write_private(directory / name, (piece.data for piece in pieces))
    OsDirectory(directory.parent).sync()


def _describe(backup: VerifiedBackup) -> str:
    counts = format_counts(count_records(backup.state).as_fields())
    return f"backup of {format_timestamp(backup.info.header.made_at_ms)}: {counts}"


def _warn_if_incomplete(backup: VerifiedBackup) -> None:
    if backup.state.secrets and not backup.seal_key:
        click.echo(f"warning: {NO_SECRETS_KEY}", err=True)
    if backup.incomplete_jobs:
        click.echo(f"warning: {format_incomplete(backup.incomplete_jobs)}", err=True)


def _parse_masters(peers: str, own_id: str) -> dict[MasterId, MasterAddress]:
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
