"""`trimast recover`: continues with a single master after the loss of a majority."""

import json
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click
from msgspec import Struct

from trimast.master.autopilot.roster import locate_roster
from trimast.master.recovery.data_directories import (
    Failed,
    InspectedDirectory,
    InvalidUsage,
    as_owner_of,
    count_records,
    inspect_directory,
    registry_after,
)
from trimast.master.recovery.registry_counts import format_counts
from trimast.master.registry.cluster.restore import begin_restored_cluster, note_gap
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import command_from_bytes
from trimast.master.server.registry_log import CapturedRegistry
from trimast.model.addresses import join_host_port
from trimast.model.strings import printable
from trimast.net.grpc.messages import BadMessage
from trimast.net.server.listener import is_listening
from trimast.replication.membership import Configuration, Member, NewMember
from trimast.replication.recovery.inspection import READ_ERRORS, Findings
from trimast.replication.recovery.restored_directory import Base, base_beyond, write_base_snapshot
from trimast.replication.recovery.survivors import (
    Assessment,
    RecoveryRefused,
    Survivor,
    assess_survivors,
)
from trimast.replication.storage.checked_file import CheckedFileDamaged, read_checked, write_checked
from trimast.replication.storage.configuration_codec import (
    ConfigurationUnreadable,
    as_fields,
    from_fields,
)
from trimast.replication.storage.data_directory import SMALL_FILES, locked
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.identity import DataDirectoryRefused

_FORMAT: Final = 1
_COMMANDS_SHOWN: Final = 20
_CONNECT_TIMEOUT_S: Final = 2.0


@click.command("plan")
@click.argument(
    "directories", nargs=-1, required=True, metavar="DIR...", type=click.Path(path_type=Path)
)
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    default=Path("recovery.plan"),
    show_default=True,
    help="The plan file to write.",
)
@click.option("--force", is_flag=True, help="Replace an existing plan file.")
@click.option("--json", "as_json", is_flag=True, help="Print the plan as JSON.")
def plan_command(directories: tuple[Path, ...], out: Path, force: bool, as_json: bool) -> None:
    """Compare the data directories of the survivors, or copies of them, and plan a recovery.

    Shows which entries are certainly committed, possibly committed, and lost; which survivor is the
    best; and what the registry would hold. Changes nothing except the plan file.
    """
    if out.exists() and not force:
        raise InvalidUsage(f"{out} already exists; name another file with --out, or use --force")
    inspected = [inspect_directory(path) for path in directories]
    fields = plan(inspected)
    try:
        write_checked(OsDirectory(out.absolute().parent), out.name, fields)
    except OSError as error:
        raise Failed(f"{out} cannot be written: {error.strerror}") from error
    if as_json:
        click.echo(json.dumps(fields, indent=2))
        return
    click.echo("\n".join(_plan_lines(fields)))
    click.echo(
        f"\nThe plan is in {out}. Nothing has been changed. To apply it, stop all masters, and run "
        f"on the host of {fields['chosen']['replica_id']}:\n"
        f"  trimast recover apply --data-dir DIR --plan {out}"
    )


@click.command("apply")
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="The survivor's data directory.",
)
@click.option(
    "--plan",
    "plan_file",
    required=True,
    type=click.Path(path_type=Path),
    help="The file that `plan` wrote.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--force", is_flag=True, help="Recover even if another master's port is open.")
def apply_command(data_dir: Path, plan_file: Path, yes: bool, force: bool) -> None:
    """Make the planned survivor the only master of its cluster.

    Keeps a copy of the small files in `before-recovery-…` beside the log. If it is interrupted, run
    it again.
    """
    inspect_directory(data_dir)  # A directory of another format is refused, whatever the plan says.
    fields = _read_plan(plan_file)
    target = _target(fields)
    click.echo("\n".join(_plan_lines(fields)))
    found = inspect_directory(data_dir)
    if found.in_use:
        raise InvalidUsage(f"{data_dir} is in use by another process; stop that master first")
    if _is_done(found.findings, target):
        click.echo(f"{data_dir}: the plan is already applied; start that master", err=True)
        return
    _check_as_planned(found, fields, target)
    if not force:
        _check_others_stopped(target)
    if not yes:
        click.confirm(
            f"Make {target.replica_id} the only master of {target.cluster_id}, from "
            f"{data_dir}? Entries that are listed as lost above cannot be recovered later.",
            abort=True,
            err=True,
        )
    try:
        with as_owner_of(data_dir), locked(data_dir):
            # Check again, now that the lock keeps other processes from changing the directory.
            found = inspect_directory(data_dir)
            _check_as_planned(found, fields, target)
            _apply_plan(found, fields, target)
    except DataDirectoryRefused as error:
        raise InvalidUsage(str(error)) from error
    except OSError as error:
        raise Failed(
            f"{error.filename or data_dir}: {error.strerror}; free disk space, then run the same "
            "command again"
        ) from error
    click.echo(
        f"{target.replica_id} is the only member of configuration {target.configuration.number}. "
        "Start it, and check with: trimast masters. The certificates of all other masters are "
        "revoked. Add new masters with `trimast join`, or without certificates with `trimast "
        "master add` and empty data directories. Never start the lost masters with their old data"
    )


def plan(inspected: Sequence[InspectedDirectory]) -> dict[str, Any]:
    """Return the recovery plan. Raises `Failed` if recovery is unnecessary or impossible."""
    survivors, unusable = _survivors(inspected)
    try:
        assessment = assess_survivors(survivors)
    except RecoveryRefused as error:
        notes = "".join(f"\n  {note}" for note in unusable)
        raise Failed(f"{error}{notes}") from error
    best = next(
        directory for directory in inspected if str(directory.path) == assessment.best.place
    )
    now_ms = round(time.time() * 1000)
    base = base_beyond(
        assessment.best.last_index,
        max(assessment.best.ballot_term, assessment.best.last_term),
        assessment.best.configuration.number,
        now_ms,
    )
    return {
        "format": _FORMAT,
        "made_at_ms": now_ms,
        "cluster_id": assessment.best.cluster_id,
        "survivors": [_survivor_fields(survivor) for survivor in survivors],
        "set_aside": [*assessment.set_aside, *unusable],
        "chosen": _survivor_fields(assessment.best),
        "certain_index": assessment.certain_index,
        "possible": assessment.possible,
        "missing": list(assessment.missing),
        "may_be_lost": assessment.may_be_lost,
        "why": assessment.reason,
        **_registry_fields(best.findings, assessment),
        "configuration": as_fields(_single_member_configuration(assessment, best.findings, base)),
    }


def _single_member_configuration(
    assessment: Assessment, findings: Findings, base: Base
) -> Configuration:
    best = assessment.best
    before = best.configuration
    old_member = before.members.get(best.replica_id) or _find_spare(best, findings)
    if old_member is None:
        raise Failed(
            f"{best.place} is the best survivor, but {best.replica_id} is not a member, "
            "so its address is unknown. Make a backup of it, and restore that"
        )
    others = {name: other for name, other in before.members.items() if name != best.replica_id}
    member = Member(best.disk_id, old_member.address, old_member.note)
    return Configuration(base.number, {best.replica_id: member}, others, base.index, base.term)


def _find_spare(survivor: Survivor, findings: Findings) -> NewMember | None:
    """Return the addresses of a survivor that was a spare. Only the registry has them."""
    registry = registry_after(findings, survivor.last_index)
    return locate_roster(registry).get(survivor.replica_id)


def _survivors(inspected: Sequence[InspectedDirectory]) -> tuple[list[Survivor], list[str]]:
    survivors: list[Survivor] = []
    unusable: list[str] = []
    for found in inspected:
        if found.in_use:
            raise InvalidUsage(
                f"{found.path} is in use by a running master; stop all of them first"
            )
        findings = found.findings
        identity = findings.identity
        log = findings.log
        ballot = findings.ballot
        if not findings.is_sound or identity is None or ballot is None:
            first = next(damage for damage in findings.damages if damage.was_synced)
            unusable.append(f"{found.path} is damaged and cannot be used: {first.what}")
            continue
        if log is None:
            unusable.append(f"{found.path} holds no log: that master was never in a cluster")
            continue
        survivors.append(
            Survivor(
                place=str(found.path),
                cluster_id=identity.cluster_id,
                replica_id=identity.replica_id,
                disk_id=identity.disk_id,
                starts=identity.starts,
                configuration=findings.configuration,
                first_index=log.first_index,
                last_index=log.last_index,
                last_term=log.last_term,
                ballot_term=ballot.term,
                commit_index=log.commit_index,
            )
        )
    return survivors, unusable


def _registry_fields(findings: Findings, assessment: Assessment) -> dict[str, Any]:
    certain = min(assessment.certain_index, assessment.best.last_index)
    try:
        with_certain = count_records(registry_after(findings, certain)).as_fields()
        with_possible = count_records(
            registry_after(findings, assessment.best.last_index)
        ).as_fields()
        possible = assessment.possible
        entries = [] if possible is None else findings.commands_between(*possible)
    except READ_ERRORS as error:
        raise Failed(
            f"{assessment.best.place}: the registry in it cannot be read: {error}"
        ) from error
    return {
        "registry_certain": with_certain,
        "registry_planned": with_possible,
        "uncertain": _describe_commands(entries),
    }


def _describe_commands(entries: list[tuple[int, bytes]]) -> list[str]:
    """Describe each command that may or may not be committed."""
    described: list[str] = []
    for index, data in entries:
        with suppress(BadMessage):  # Every master refuses an invalid command: it changes nothing.
            described.append(f"entry {index}: {command_from_bytes(data).command}")
    return described


def _plan_lines(fields: dict[str, Any]) -> list[str]:
    chosen = fields["chosen"]
    lines = [f"cluster {fields['cluster_id']}, configuration {chosen['configuration']}"]
    for survivor in fields["survivors"]:
        mark = "best" if survivor == chosen else "survives"
        lines.append(
            f"  {mark:<9} {survivor['replica_id']} in {survivor['place']}: log up to entry "
            f"{survivor['last_index']} (term {survivor['last_term']}), committed up to "
            f"{survivor['commit_index']} at least"
        )
    lines += [f"  set aside {note}" for note in fields["set_aside"]]
    lines.append(f"  certain   entries up to {fields['certain_index']}")
    if fields["possible"] is None:
        lines.append("  possible  none beyond")
    else:
        first, last = fields["possible"]
        lines.append(
            f"  possible  entries {first} to {last}: in the log, but not known to be committed; "
            "they are kept"
        )
        uncertain = fields["uncertain"]
        lines += [f"              {printable(command)}" for command in uncertain[:_COMMANDS_SHOWN]]
        if len(uncertain) > _COMMANDS_SHOWN:
            lines.append(f"              and {len(uncertain) - _COMMANDS_SHOWN} more")
    lost = "perhaps some" if fields["may_be_lost"] else "none"
    lines.append(f"  lost      {lost}: {fields['why']}")
    lines.append(f"  registry  certain: {format_counts(fields['registry_certain'])}")
    lines.append(f"            planned: {format_counts(fields['registry_planned'])}")
    return lines


class _Target(Struct, frozen=True):
    cluster_id: str
    replica_id: str
    configuration: Configuration


def _read_plan(path: Path) -> dict[str, Any]:
    try:
        fields = read_checked(OsDirectory(path.absolute().parent), path.name)
    except OSError as error:
        raise InvalidUsage(f"{path} cannot be read: {error.strerror}; make a plan first") from error
    except CheckedFileDamaged as error:
        raise Failed(
            f"{path} is not a recovery plan, or has been changed; make a new one"
        ) from error
    if fields.get("format") != _FORMAT:
        raise Failed(f"{path} is not a recovery plan of format {_FORMAT}; make a new one")
    return fields


def _target(fields: dict[str, Any]) -> _Target:
    try:
        configuration = from_fields(fields["configuration"])
        return _Target(fields["cluster_id"], fields["chosen"]["replica_id"], configuration)
    except (LookupError, TypeError, ConfigurationUnreadable) as error:
        raise Failed(f"the plan is invalid: {error!r}; make a new one") from error


def _is_done(findings: Findings, target: _Target) -> bool:
    return (
        findings.configuration == target.configuration
        and findings.log is not None
        and findings.log.last_index >= target.configuration.base_index
    )


def _check_others_stopped(target: _Target) -> None:
    """Raise `Failed` if the Raft port of another master is open.

    A revoked master sees all others as down, even if they have a leader. Agents would leave that
    leader for the recovered master, whose epoch is higher. Only a connection is tried, since the
    others would refuse a revoked certificate.
    """
    for name, member in target.configuration.departed.items():
        address = join_host_port(*member.address)
        if not is_listening(address, _CONNECT_TIMEOUT_S):
            continue
        raise Failed(
            f"master {name} may still be running: {address} accepts "
            "connections. Run `trimast status` there, and do not recover if it shows a leader. "
            "Otherwise stop that master, or use --force if another program has its address"
        )


def _check_as_planned(found: InspectedDirectory, fields: dict[str, Any], target: _Target) -> None:
    findings = found.findings
    chosen = fields["chosen"]
    identity = findings.identity
    log = findings.log
    if identity is None or log is None or not findings.is_sound:
        raise Failed(f"{found.path} is damaged; see: trimast inspect {found.path}")
    now = {
        "cluster_id": identity.cluster_id,
        "replica_id": identity.replica_id,
        "disk_id": identity.disk_id,
        "starts": identity.starts,
        "last_index": log.last_index,
        "last_term": log.last_term,
    }
    planned = {"cluster_id": fields["cluster_id"]} | {name: chosen[name] for name in _CHECKED}
    differing = [name for name, value in now.items() if value != planned[name]]
    is_started = findings.configuration == target.configuration
    if not is_started and findings.configuration.number != chosen["configuration"]:
        differing.append("configuration")
    if differing:
        differences = (
            "; ".join(
                f"{name} is {now.get(name)}, but the plan has {planned.get(name)}"
                for name in differing
                if name in now
            )
            or "it has another configuration"
        )
        raise Failed(f"{found.path} is not as planned: {differences}. Make a new plan")


_CHECKED: Final = ("replica_id", "disk_id", "starts", "last_index", "last_term")


def _apply_plan(found: InspectedDirectory, fields: dict[str, Any], target: _Target) -> None:
    try:
        state = registry_after(found.findings, fields["chosen"]["last_index"])
    except READ_ERRORS as error:
        raise Failed(f"{found.path}: the registry in it cannot be read: {error}") from error
    state.access.revoke_other_masters(target.replica_id)
    _copy_small_files(found.path, target.configuration.number)
    snapshot = begin_restored_cluster(capture(state), fields["made_at_ms"])
    last_index = fields["chosen"]["last_index"]
    snapshot = note_gap(snapshot, last_index=last_index, base_index=target.configuration.base_index)
    write_base_snapshot(OsDirectory(found.path), target.configuration, CapturedRegistry(snapshot))


def _copy_small_files(path: Path, number: int) -> None:
    """Copy all small files, once, before the first attempt changes them."""
    directory = path / f"before-recovery-{number}"
    if directory.exists():
        return
    draft = path / f"{directory.name}.unfinished"
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir(mode=0o700)
    copies = OsDirectory(draft)
    for name in SMALL_FILES:
        if (path / name).exists():
            copies.overwrite(name, (path / name).read_bytes())
    copies.sync()
    draft.rename(directory)
    OsDirectory(path).sync()


def _survivor_fields(survivor: Survivor) -> dict[str, Any]:
    return {
        "place": survivor.place,
        "replica_id": survivor.replica_id,
        "disk_id": survivor.disk_id,
        "starts": survivor.starts,
        "configuration": survivor.configuration.number,
        "is_member": survivor.is_member,
        "first_index": survivor.first_index,
        "last_index": survivor.last_index,
        "last_term": survivor.last_term,
        "ballot_term": survivor.ballot_term,
        "commit_index": survivor.commit_index,
    }
