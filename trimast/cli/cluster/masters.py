"""`trimast masters`: queries each master for its role, term and log position."""

from collections.abc import Mapping
from typing import Any

import click
import msgspec

from trimast.auth.certificate_errors import UNTRUSTED_REMEDY
from trimast.auth.identity_directory import masters_in
from trimast.cli.cluster.reports import MasterReports, collect_reports
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import LeaderMissing, cli_errors
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.impairment import Impairment
from trimast.model.status import MasterStatus
from trimast.monitoring.diagnosis import judge_masters
from trimast.net.client import responses
from trimast.net.client.responses import MemberHealth

COLUMNS = (
    "id",
    "state",
    "leading",
    "term",
    "epoch",
    "commit_index",
    "applied_index",
    "disk",
    "version",
    "grpc",
    "http",
    "problem",
)
_DISK_STATES: dict[str | None, str] = {
    Impairment.DISK_FULL: "nearly full",
    Impairment.DISK_STALLED: "stalled",
    Impairment.DISK_SLOW: "slow",
}


@click.command()
@masters_options
@json_option
def masters(target: Target, as_json: bool) -> None:
    """List all masters, including unreachable ones.

    A master that is much slower than the others counts as unreachable, unless you raise --timeout.
    """
    chosen = resolve_masters(target)
    with cli_errors():
        collected = collect_reports(chosen)
        rows = _build_rows(chosen, collected)
    print_rows(rows, COLUMNS, as_json=as_json, empty_message="no masters")
    if collected.untrusted and not any(row["leading"] for row in rows):
        click.echo(f"trimast: {UNTRUSTED_REMEDY}", err=True)
    if all(row["state"] == "unreachable" for row in rows):
        subject = "no trusted master" if collected.untrusted else "no master"
        raise LeaderMissing(f"{subject} is reachable at {', '.join(chosen.addresses)}")


def master_rows(masters: Masters) -> list[Row]:
    """Return rows sorted by id, unreachable masters last. An unknown id shows as the address."""
    return _build_rows(masters, collect_reports(masters))


def _build_rows(masters: Masters, collected: MasterReports) -> list[Row]:
    reports = collected.statuses
    members: Mapping[str, MemberHealth | dict[str, str]]
    if reports:
        newest = max(
            reports.values(),
            key=lambda status: (
                status["configuration"],
                status["is_leader"],
                status["applied_index"],
            ),
        )
        members = {member["id"]: member for member in newest["members"]}
    else:
        directory = masters.certificate_directory()
        stored = {} if directory is None else masters_in(directory)
        members = stored or {address: {"grpc": "", "http": ""} for address in masters.addresses}
    for name, report in reports.items():  # A master that waits to be added is not a member yet.
        reporter = {member["id"]: member for member in report["members"] if member["id"] == name}
        members = {**reporter, **members}
    rows = {name: _row(name, member, reports.get(name)) for name, member in members.items()}
    if reports:
        statuses = msgspec.convert(reports, dict[str, MasterStatus])
        for verdict in judge_masters(statuses, collected.untrusted):
            row = rows[verdict.id]
            disk = _DISK_STATES.get(verdict.impairment, row["disk"])
            rows[verdict.id] = {**row, "disk": disk, "problem": verdict.error or None}
    return sorted(rows.values(), key=lambda row: (row["state"] == "unreachable", row["id"]))


def _row(
    name: str, member: MemberHealth | dict[str, str], report: responses.MasterStatus | None
) -> Row:
    row: dict[str, Any] = {"id": name, "grpc": member["grpc"], "http": member.get("http", "")}
    if report is None:
        return dict.fromkeys(COLUMNS) | row | {"state": "unreachable", "leading": False}
    is_leader = report["is_leader"]
    if is_leader:
        state = "leading"
    elif report["leader"]:
        state = "following"
    else:
        state = "no leader"
    return row | {
        "state": state,
        "leading": is_leader,
        "disk": "nearly full" if report["is_short_of_space"] else "ok",
        "problem": None,
        "term": report["term"],
        "epoch": report["epoch"],
        "commit_index": report["commit_index"],
        "applied_index": report["applied_index"],
        "version": report["version"],
    }
