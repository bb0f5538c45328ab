"""Waits until a master that has joined is in service, as a voter or as a spare."""

import time
from typing import Final

import click

from trimast.auth.identity_directory import masters_in
from trimast.cli.auth.requests import revoke_identity, show_access
from trimast.cli.cluster.autopilot import fetch_autopilot
from trimast.cli.cluster.member_changes import (
    Member,
    change_membership,
    fetch_members,
    parse_member,
    validate_ready,
)
from trimast.cli.connection import TIMEOUT_DEFAULT_S, Masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines.directories import Endpoint, Machine
from trimast.model.autopilot import MasterCondition, WaitReason
from trimast.model.identity import IdentityKind
from trimast.model.strings import pluralize
from trimast.net.errors import ClusterError, ErrorCode
from trimast.net.responses import AutopilotStatus

CHANGE_TIMEOUT_S: Final = 120.0
POLL_S: Final = 0.1
PROMOTION_WAIT_S: Final = 15.0
"""How long a spare that is in service waits for a vote that it may be about to get."""
_TRANSIENT: Final = (
    WaitReason.NO_QUORUM,
    WaitReason.CHANGING,
    WaitReason.BACKOFF,
    WaitReason.GRACE_PERIOD,
    WaitReason.SPARE_UNSTABLE,
)


def admit_master(here: Machine, name: str, endpoint: Endpoint, replaced: str = "") -> bool:
    """Wait until this machine's master is a ready voter or spare, and print which it is.

    Args:
        replaced: The id of a lost master, which is removed and whose certificate is revoked.

    Returns:
        Whether the cluster had to be changed, as for a master that an operator has removed.
    """
    local = here.master_addresses(endpoint.local)
    joiner = parse_member(name, "/".join(here.master_addresses(endpoint.advertised).values()))
    others = (
        addresses["http"] for other, addresses in masters_in(here.identity).items() if other != name
    )
    masters = Masters(
        (*others, joiner["http"]),
        TIMEOUT_DEFAULT_S,
        here.identity,
        local_http={joiner["http"]: local["http"]},
    )
    has_changed = _retry_admission(masters, joiner, replaced)
    if replaced not in {"", name}:
        revoke_identity(masters, IdentityKind.MASTER, replaced)
    _wait_until_in_service(masters, joiner)
    status = _wait_for_decision(masters, name)
    voters = list(fetch_members(masters))
    if status is not None and name not in voters:
        click.echo(f"{name} has joined as a spare, and does not vote yet: {status['detail']}")
        return has_changed
    _wait_until_in_service(masters, joiner)  # A promotion is followed by an election.
    failures = pluralize((len(voters) - 1) // 2, "failure")
    click.echo(f"the masters are {', '.join(voters)}; the cluster tolerates {failures}")
    return has_changed


def _retry_admission(masters: Masters, joiner: Member, replaced: str) -> bool:
    end_s = time.monotonic() + CHANGE_TIMEOUT_S
    while True:
        try:
            return _request_admission(masters, joiner, replaced)
        except ClusterError as error:  # Other masters may join at the same time.
            if error.code is not ErrorCode.UNAVAILABLE or time.monotonic() >= end_s:
                raise
        time.sleep(POLL_S)


def _request_admission(masters: Masters, joiner: Member, replaced: str) -> bool:
    """Make the changes that the autopilot would not make, and return whether there were any."""
    name = joiner["id"]
    voters = fetch_members(masters)
    if replaced in voters and replaced != name:
        change_membership(masters, CHANGE_TIMEOUT_S, add=[joiner], remove=[replaced], own_id=name)
        return True
    if name in voters:
        return False
    if replaced and not _is_master(masters, replaced):
        raise InvalidUsage(f"{replaced} is not one of the masters {', '.join(sorted(voters))}")
    status = fetch_autopilot(masters)
    if status is None:  # Masters of earlier releases know no spares.
        change_membership(masters, CHANGE_TIMEOUT_S, add=[joiner], own_id=name)
        return True
    if any(master["id"] == name for master in status["masters"]):
        return False
    with masters.api() as api:
        api.write("POST", "/v1/autopilot", {"admit": [name]})
    return True


def _is_master(masters: Masters, name: str) -> bool:
    return any(
        (identity["kind"], identity["name"]) == (IdentityKind.MASTER, name)
        for identity in show_access(masters)["identities"]
    )


def _wait_until_in_service(masters: Masters, joiner: Member) -> None:
    end_s = time.monotonic() + CHANGE_TIMEOUT_S
    while (reason := _validate_in_service(masters, joiner)) is not None:
        if time.monotonic() >= end_s:
            raise Failed(
                f"{joiner['id']} is not in service after {CHANGE_TIMEOUT_S:g} s: {reason}. See its "
                "log, and run this command again"
            )
        time.sleep(POLL_S)


def _validate_in_service(masters: Masters, joiner: Member) -> str | None:
    """Return why this master is neither a ready spare nor a ready voter at its address, or None."""
    if error_text := validate_ready(masters, joiner["http"]):
        return error_text
    try:
        member = fetch_members(masters).get(joiner["id"])
    except ClusterError as error:
        return str(error)
    if member is not None and member["raft"] != joiner["raft"]:
        return f"the leader does not know {joiner['raft']}"
    return None


def _wait_for_decision(masters: Masters, name: str) -> AutopilotStatus | None:
    """Return the status of the autopilot once this master votes, or will not vote soon."""
    end_s = time.monotonic() + PROMOTION_WAIT_S
    while True:
        status = fetch_autopilot(masters)
        if status is None or _is_decided(status, name) or time.monotonic() >= end_s:
            return status
        time.sleep(POLL_S)


def _is_decided(status: AutopilotStatus, name: str) -> bool:
    for master in status["masters"]:
        if master["id"] == name:
            is_healthy = master["condition"] == MasterCondition.HEALTHY
            return master["is_voter"] or (is_healthy and status["reason"] not in _TRANSIENT)
    return False
