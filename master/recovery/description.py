"""Describes a data directory or a backup, as JSON fields and as text."""

from typing import Any

from trimast.master.recovery.backup import VerifiedBackup
from trimast.master.recovery.data_directories import (
    InspectedDirectory,
    count_records,
    registry_after,
)
from trimast.master.recovery.registry_counts import format_counts
from trimast.model.units import format_timestamp
from trimast.replication.recovery.inspection import READ_ERRORS, Damage, Findings
from trimast.replication.storage.configuration_codec import as_fields


def directory_fields(found: InspectedDirectory) -> dict[str, Any]:
    findings = found.findings
    identity = findings.identity
    ballot = findings.ballot
    log = findings.log
    registry, unreadable = _registry(findings)
    fields: dict[str, Any] = {
        "directory": str(found.path),
        "in_use": found.in_use,
        "sound": findings.is_sound and not unreadable,
        "identity": None,
        "configuration": None,
        "is_member": False,
        "ballot": None,
        "log": None,
        "segments": [
            {
                "file": segment.file,
                "size_bytes": segment.size_bytes,
                "first_index": segment.first_index,
                "last_index": segment.last_index,
            }
            for segment in findings.segments
        ],
        "snapshots": _snapshot_fields(findings),
        "damages": [_damage_fields(damage) for damage in (*findings.damages, *unreadable)],
        "registry": registry,
    }
    if identity is not None:
        fields["identity"] = {
            "cluster_id": identity.cluster_id,
            "replica_id": identity.replica_id,
            "disk_id": identity.disk_id,
            "starts": identity.starts,
        }
        fields["is_member"] = findings.configuration.is_voter(identity.replica_id, identity.disk_id)
    if findings.configuration.number:
        fields["configuration"] = as_fields(findings.configuration)
    if ballot is not None:
        fields["ballot"] = {"term": ballot.term, "voted_for": ballot.voted_for}
    if log is not None:
        fields["log"] = {
            "first_index": log.first_index,
            "first_term": log.first_term,
            "last_index": log.last_index,
            "last_term": log.last_term,
            "commit_index": log.commit_index,
        }
    return fields


def _snapshot_fields(findings: Findings) -> list[dict[str, Any]]:
    snapshots: list[dict[str, Any]] = []
    for snapshot in findings.snapshots:
        info = snapshot.info
        fields: dict[str, Any] = {"file": snapshot.file, "intact": info is not None}
        if info is None:
            fields.update(index=None, term=None, size_bytes=None)
        else:
            fields.update(index=info.index, term=info.term, size_bytes=info.size_bytes)
        snapshots.append(fields)
    return snapshots


def directory_lines(fields: dict[str, Any]) -> list[str]:
    identity = fields["identity"]
    ballot = fields["ballot"]
    log = fields["log"]
    lines = [f"data directory {fields['directory']}"]
    if fields["in_use"]:
        lines.append("  in use       by a running master: it may have written more since")
    elif fields["in_use"] is None:
        lines.append("  in use       unknown: its lock cannot be read")
    if identity is None:
        lines.append("  identity     missing or unreadable")
    else:
        lines.append(
            f"  identity     {identity['replica_id']} of cluster {identity['cluster_id']}, "
            f"disk {identity['disk_id'] or 'without an id'}, started {identity['starts']} times"
        )
    lines += _configuration_lines(fields["configuration"], is_member=fields["is_member"])
    if ballot is not None:
        vote = "no vote"
        if ballot["voted_for"]:
            vote = f"voted for {ballot['voted_for']}"
        lines.append(f"  term         {ballot['term']}, {vote}")
    if log is not None:
        lines.append(
            f"  log          entries {log['first_index']} (term {log['first_term']}) to "
            f"{log['last_index']} (term {log['last_term']}), committed up to "
            f"{log['commit_index']} at least"
        )
    for segment in fields["segments"]:
        entries = "no entries"
        if segment["first_index"]:
            entries = f"entries {segment['first_index']} to {segment['last_index']}"
        lines.append(f"  log file     {segment['file']}: {segment['size_bytes']} bytes, {entries}")
    for snapshot in fields["snapshots"]:
        if snapshot["intact"]:
            position = f"after entry {snapshot['index']} (term {snapshot['term']})"
            summary = f"{position}, {snapshot['size_bytes']} bytes, intact"
        else:
            summary = "damaged, see below"
        lines.append(f"  snapshot     {snapshot['file']}: {summary}")
    if fields["registry"] is not None:
        after = f"after entry {fields['registry']['after_entry']}"
        lines.append(f"  registry     {after}: {format_counts(fields['registry'])}")
    for damage in fields["damages"]:
        where = ""
        if damage["offset"] is not None:
            where = f" at byte {damage['offset']}"
        weight = "damage" if damage["fatal"] else "harmless"
        lines.append(f"  {weight:<12} {damage['file']}{where}: {damage['what']}")
    if any(damage["access_denied"] for damage in fields["damages"]):
        lines.append("some files are not readable: run the command as the master's Unix user")
    elif not fields["sound"]:
        lines.append("no master can start from it: replace this master, or restore a backup")
    return lines


def backup_fields(path: str, backup: VerifiedBackup) -> dict[str, Any]:
    header = backup.info.header
    expires: str | None = None
    if backup.authorities:
        expires = f"{backup.authorities[0].not_after:%Y-%m-%d}"
    return {
        "backup": path,
        "size_bytes": backup.size_bytes,
        "is_encrypted": backup.is_encrypted,
        "is_authenticated": backup.is_authenticated,
        "authority_expires": expires,
        "ca_fingerprint": backup.ca_fingerprint,
        "files": len(backup.files),
        "secrets": len(backup.state.secrets),
        "has_secrets_key": bool(backup.seal_key),
        "incomplete_jobs": backup.incomplete_jobs,
        "cluster_id": header.cluster_id,
        "configuration": as_fields(header.configuration),
        "index": header.index,
        "term": header.term,
        "made_at_ms": header.made_at_ms,
        "made_by": header.made_by,
        "registry": count_records(backup.state).as_fields(),
    }


def backup_lines(fields: dict[str, Any]) -> list[str]:
    made_at = format_timestamp(fields["made_at_ms"])
    verdict = "incomplete" if fields["incomplete_jobs"] else "intact"
    secrets = str(fields["secrets"])
    if fields["secrets"] and not fields["has_secrets_key"]:
        secrets += "; keep their key, which it lacks"
    encryption = "the recovery key is right" if fields["is_encrypted"] else "none"
    origin = "authenticated" if fields["is_authenticated"] else "not authenticated"
    expires = fields["authority_expires"]
    if expires:
        authority = f"can sign until {expires}; SHA-256 {fields['ca_fingerprint']}"
    else:
        authority = "none: the cluster has no certificates"
    return [
        f"backup {fields['backup']}: {verdict}, {fields['size_bytes']} bytes",
        f"  cluster      {fields['cluster_id']}",
        f"  made         {made_at} from {fields['made_by']}",
        *_configuration_lines(fields["configuration"], is_member=True),
        f"  log          after entry {fields['index']} (term {fields['term']})",
        f"  registry     {format_counts(fields['registry'])}",
        f"  encryption   {encryption}",
        f"  origin       {origin}",
        f"  authority    {authority}",
        f"  job files    {fields['files']}",
        f"  secrets      {secrets}",
    ]


def _configuration_lines(fields: dict[str, Any] | None, *, is_member: bool) -> list[str]:
    if fields is None:
        return ["  configuration none: it is not a member of a cluster yet"]
    members: list[str] = []
    for name, member in fields["members"].items():
        if member["port"]:
            members.append(f"{name} at {member['host']}:{member['port']}")
        else:
            members.append(name)
    membership = ", ".join(members)
    if not is_member:
        membership += "; this disk is NOT a member"
    return [
        f"  configuration {fields['number']}: {membership}; "
        f"it begins after entry {fields['base_index']} (term {fields['base_term']})"
    ]


def _registry(findings: Findings) -> tuple[dict[str, Any] | None, list[Damage]]:
    if findings.log is None:
        return None, []
    index = findings.log.commit_index
    try:
        counts = count_records(registry_after(findings, index))
    except READ_ERRORS as error:
        return None, [Damage("the registry", None, str(error) or repr(error))]
    return {"after_entry": index, **counts.as_fields()}, []


def _damage_fields(damage: Damage) -> dict[str, Any]:
    return {
        "file": damage.file,
        "offset": damage.offset,
        "what": damage.what,
        "fatal": damage.was_synced,
        "access_denied": damage.is_denied,
    }
