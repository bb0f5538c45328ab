"""Promotes new masters in pairs, because an even number of voters tolerates no more failures."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

import click

from trimast.auth.identity_directory import masters_in
from trimast.cli.auth.requests import revoke_identity, show_access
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
from trimast.model.identity import IdentityKind
from trimast.model.strings import pluralize
from trimast.net.errors import ClusterError, ErrorCode

CHANGE_TIMEOUT_S: Final = 120.0
RESPONSE_TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.1


def admit_master(here: Machine, name: str, endpoint: Endpoint, replaced: str = "") -> None:
    """Make this machine's master a voter and wait until it is ready, unless it lacks a partner.

    Args:
        replaced: The id of a lost master, which is removed and whose certificate is revoked.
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
    end_s = time.monotonic() + CHANGE_TIMEOUT_S
    while True:
        try:
            if not _promote(masters, joiner, replaced):
                return
            break
        except ClusterError as error:  # Other masters may join at the same time.
            if error.code is not ErrorCode.UNAVAILABLE or time.monotonic() >= end_s:
                raise
        time.sleep(POLL_S)
    if replaced not in {"", name}:
        revoke_identity(masters, IdentityKind.MASTER, replaced)
    end_s = time.monotonic() + CHANGE_TIMEOUT_S
    while (reason := _validate_in_service(masters, joiner)) is not None:
        if time.monotonic() >= end_s:
            raise Failed(
                f"{name} is not in service after {CHANGE_TIMEOUT_S:g} s: {reason}. See its log, and"
                " run this command again"
            )
        time.sleep(POLL_S)
    _print_members(list(fetch_members(masters)))


def _promote(masters: Masters, joiner: Member, replaced: str) -> bool:
    """Add this master and waiting ones to the voters, and return whether it is a voter now."""
    voting, waiting = find_voting_and_waiting(masters, joiner["id"])
    add = list[Member]()
    remove = list[str]()
    if joiner["id"] not in voting and not replaced:
        add = _for_odd_number(voting, [joiner, *waiting])
        if not add:
            click.echo(
                f"{joiner['id']} has joined but does not vote yet: it waits for one more master,"
                " since an even number would survive no more failures. Run the same command on"
                f" another machine. If a current master ({', '.join(sorted(voting))}) is lost"
                " instead, run: trimast master remove ID"
            )
            return False
    elif replaced in voting and replaced != joiner["id"]:
        add = [joiner]
        remove = [replaced]
    elif joiner["id"] not in voting:
        raise InvalidUsage(f"{replaced} is not one of the masters {', '.join(sorted(voting))}")
    if add:
        change_membership(masters, CHANGE_TIMEOUT_S, add=add, remove=remove, own_id=joiner["id"])
    return True


def _for_odd_number(voting: set[str], waiting: list[Member]) -> list[Member]:
    """Return as many of the waiting masters as make the number of voters odd."""
    if (len(voting) + len(waiting)) % 2 == 1:
        return waiting
    return waiting[:-1]


def _validate_in_service(masters: Masters, joiner: Member) -> str | None:
    """Return why this master does not count towards the quorum at its address, or None."""
    if error_text := validate_ready(masters, joiner["http"]):
        return error_text
    try:
        member = fetch_members(masters).get(joiner["id"])
    except ClusterError as error:
        return str(error)
    if member is None or member["raft"] != joiner["raft"]:
        return f"the leader does not know {joiner['raft']}"
    return None


def admit_waiting(masters: Masters) -> None:
    """Promote waiting masters after a removal, if that makes the number of voters odd."""
    try:
        voting, waiting = find_voting_and_waiting(masters)
    except (ClusterError, Failed):
        return  # Only administrators may list waiting masters. The removal has succeeded.
    if new := _for_odd_number(voting, waiting):
        done = change_membership(masters, CHANGE_TIMEOUT_S, add=new)
        _print_members([member["id"] for member in done["members"]])


def find_voting_and_waiting(masters: Masters, own_id: str = "") -> tuple[set[str], list[Member]]:
    """Return the ids of the voters, and the waiting masters other than `own_id`."""
    voting = set(fetch_members(masters))
    others = [
        parse_member(identity["name"], identity["addresses"])
        for identity in show_access(masters)["identities"]
        if identity["kind"] == IdentityKind.MASTER and identity["name"] not in {*voting, own_id}
    ]
    with ThreadPoolExecutor() as pool:
        are_waiting = list(pool.map(partial(_is_waiting, masters), others))
    return voting, [other for other, waits in zip(others, are_waiting, strict=True) if waits]


def _is_waiting(masters: Masters, member: Member) -> bool:
    """Return whether this master is running and has no cluster data yet.

    Lost and removed masters also have an identity, but must not be counted.
    """
    try:
        with masters.master_at(member["http"]).connect(RESPONSE_TIMEOUT_S) as connection:
            health = json.loads(connection.ask("GET", "/health", timeout_s=RESPONSE_TIMEOUT_S).body)
        return bool(health["id"] == member["id"] and health["epoch"] == 0)
    except (OSError, ValueError, KeyError):
        return False


def _print_members(names: list[str]) -> None:
    tolerated = (len(names) - 1) // 2
    failures = pluralize(tolerated, "failure")
    click.echo(f"the masters are {', '.join(names)}; the cluster tolerates {failures}")
