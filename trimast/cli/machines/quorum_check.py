"""Checks that the quorum survives without the master of this machine.

This guards against mistakes, and is not a lock: two masters that stop at once may both pass.
"""

import time
from collections.abc import Collection
from typing import Final

import click

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed
from trimast.cli.machines.directories import Machine
from trimast.model.addresses import local_host
from trimast.model.status import majority_of
from trimast.net.client.responses import MasterStatus
from trimast.net.errors import ClusterError

POLL_TIMEOUT_S: Final = 3.0
COPY_WAIT_S: Final = 10.0
"""How long to wait for masters that are copying files, as they do after each restart."""
COPY_POLL_S: Final = 0.2


def check_quorum_survives(master: Machine) -> None:
    """Raise Failed if stopping this running master would break the quorum."""
    settings = master.read_settings()
    host = local_host(settings.get("host", "127.0.0.1"))
    address = master.master_addresses(host)["http"]
    try:
        with Masters((address,), POLL_TIMEOUT_S, master.identity).api() as api:
            deadline_s = time.monotonic() + COPY_WAIT_S
            reports = api.poll_masters(is_patient=True)
            while _find_copying(reports.values()) and time.monotonic() < deadline_s:
                time.sleep(COPY_POLL_S)
                reports = api.poll_masters(is_patient=True)
    except ClusterError:
        reports = {}
    if not reports:
        # It must be easy to stop a master that hangs or was revoked.
        click.echo("trimast: no master reports its status, so the quorum is not checked", err=True)
        return
    if reason := validate_stop(settings.get("id", ""), reports.values()):
        raise Failed(f"{reason}. Nothing was stopped. To stop it anyway, add --force")


def validate_stop(master_id: str, reports: Collection[MasterStatus]) -> str | None:
    """Return why the quorum needs this master, or None. There must be at least one report."""
    newest = max(reports, key=lambda report: (report["configuration"], report["term"]))
    members = {member["id"] for member in newest["members"]}
    if master_id not in members:
        return None
    if len(members) == 1:
        return f"{master_id} is the only master, so the cluster accepts no requests without it"
    majority = majority_of(len(members))
    voters = members & {report["id"] for report in reports if report["is_voter"]}
    has_leader = any(report["leader"] for report in reports)
    if not has_leader and len(voters) < majority:
        return None  # The quorum is lost already, and no election can bring it back.
    # Each master speaks for itself, since the leader notices a stopped one only after a while.
    ready = voters & {report["id"] for report in reports if not report["error"]}
    remaining = ready - {master_id}
    if len(remaining) < majority:
        return (
            f"stopping {master_id} would break the quorum: it needs {majority} ready masters, and "
            f"would have {len(remaining)}. See `trimast status`"
        )
    copying = _find_copying(reports)
    if len(remaining - copying.keys()) < majority:
        name = min(remaining & copying.keys())
        return f"stopping {master_id} would leave too few copies; {name} reports: {copying[name]}"
    return None


def _find_copying(reports: Collection[MasterStatus]) -> dict[str, str]:
    """Return the ready masters that lack files of jobs, each with its explanation."""
    ready = (report for report in reports if not report["error"])
    return {report["id"]: error for report in ready if (error := report.get("files_error"))}
