"""Sends a membership change to the leader, and retries it across failovers."""

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from threading import Event, Thread
from typing import Final

import click

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, LeaderMissing
from trimast.model.quorum import COMPLETE_READY_PATH
from trimast.model.strings import describe_lag
from trimast.net.client import responses
from trimast.net.client.api_client import ApiClient, Document
from trimast.net.client.http_peer import detail_in
from trimast.net.client.responses import Membership
from trimast.net.errors import NO_EFFECT, ClusterError, NoLeader, OutcomeUnknown

PROGRESS_EVERY_S: Final = 0.5
READY_POLL_S: Final = 0.05
READY_TIMEOUT_S: Final = 2.0

Member = Mapping[str, str]
"""The `id` of a master, and its `raft`, `grpc` and `http` addresses."""


def change_membership(
    masters: Masters,
    retry_timeout_s: float,
    *,
    add: Sequence[Member] = (),
    remove: Sequence[str] = (),
    own_id: str = "",
    keep_size: bool = False,
) -> Membership:
    """Change the membership, wait until the new masters work, and return the new membership.

    Args:
        own_id: A new master on this machine. The caller waits until it is ready, since its
            advertised address may be unreachable from here.
        keep_size: Keep the wanted size of the autopilot, because replacements will follow.
    """
    change: Document = {"add": add, "remove": remove, "keep_size": keep_size}
    end_s = time.monotonic() + retry_timeout_s
    with masters.api() as api, replace(masters, timeout_s=retry_timeout_s).api() as patient:
        _require_commits(api)
        before = {member["id"] for member in api.get("/v1/masters")["members"]}
        done = _request(patient, api, change, end_s)
    # A commit of the new members proves that the old ones can be shut down.
    addresses = tuple(member["http"] for member in done["members"])
    left_s = max(1.0, end_s - time.monotonic())
    try:
        with replace(masters, addresses=addresses, timeout_s=left_s).api() as api:
            api.write("POST", "/v1/leader/confirm")
    except (NoLeader, OutcomeUnknown) as error:
        # The error says what became of the confirmation, which would be mistaken for the change.
        raise LeaderMissing(
            "the change was made, but the new masters have not committed yet; keep the old "
            "masters running, and see: trimast status"
        ) from error
    # The leader may also have given the vote of a removed master to a spare.
    new = {member["id"]: member["http"] for member in done["members"] if member["id"] not in before}
    new |= {member["id"]: member["http"] for member in add}
    new.pop(own_id, None)
    _wait_until_ready(masters, new, end_s)
    return done


def _require_commits(api: ApiClient) -> None:
    """Fail after the usual timeout if the masters cannot commit. The change has a longer one."""
    try:
        api.write("POST", "/v1/leader/confirm")
    except OutcomeUnknown as error:
        raise NoLeader(f"the leader has not committed a write in time; {NO_EFFECT}") from error
    except NoLeader:
        raise
    except ClusterError:
        pass  # The change gets its own response, and may be the remedy.


def _request(patient: ApiClient, api: ApiClient, change: Document, end_s: float) -> Membership:
    """Send the change, which may take minutes and outlive several leaders.

    Only leaders that fail before any progress may have crashed because of the request.
    """
    is_retry = False
    while True:
        printed = list[str]()
        is_done = Event()
        Thread(target=_print_progress, args=(api, printed, is_done), daemon=True).start()
        try:
            client = patient.limited_to(max(0.0, end_s - time.monotonic()))
            membership: Membership = client.write("POST", "/v1/masters/changes", change)
            return membership
        except OutcomeUnknown as error:
            if not printed or time.monotonic() >= end_s:
                raise Failed(f"{error}; see: trimast master list") from error
            click.echo("retrying with the next leader", err=True)
            is_retry = True
        except NoLeader as error:
            if not is_retry:
                raise
            raise LeaderMissing(
                "no master leads, and the previous leader may have made the change; "
                "see: trimast status"
            ) from error
        finally:
            is_done.set()


def _describe_learner(name: str, lag: int | None) -> str:
    if lag is None:
        return f"{name} has not been reached yet"
    return f"{name} is {describe_lag(lag)}"


def _print_progress(api: ApiClient, printed: list[str], is_done: Event) -> None:
    """Print each new state of the masters that are catching up, and append it to `printed`."""
    while not is_done.wait(PROGRESS_EVERY_S):
        with suppress(ClusterError):
            membership: Membership = api.get("/v1/masters")
            learners = membership["learners"]
            text = "; ".join(_describe_learner(name, lag) for name, lag in learners.items())
            if text and printed[-1:] != [text] and not is_done.is_set():
                click.echo(text, err=True)
                printed.append(text)
    # The last request may have finished after the command has closed its connections.
    api.close()


def _wait_until_ready(masters: Masters, added: Mapping[str, str], end_s: float) -> None:
    """Wait until the new members have all state, since only then may an old one fail."""
    for name, http in added.items():
        while error := validate_ready(masters, http, COMPLETE_READY_PATH):
            if time.monotonic() >= end_s:
                raise Failed(f"the change was made, but {name} is not ready yet: {error}")
            time.sleep(READY_POLL_S)


def validate_ready(masters: Masters, http: str, path: str = "/ready") -> str | None:
    """Return why the master at this address is not ready, or None."""
    try:
        with masters.master_at(http).connect(READY_TIMEOUT_S) as connection:
            response = connection.ask("GET", path, timeout_s=READY_TIMEOUT_S)
    except (OSError, ValueError) as error:
        return f"{http} does not respond: {error}"
    if response.status != 200:
        return detail_in(response.body)
    return None


def parse_member(master_id: str, addresses: str) -> Member:
    """Return the member with the addresses `raft/grpc/http`, or raise ValueError."""
    return dict(
        zip(("id", "raft", "grpc", "http"), [master_id, *addresses.split("/")], strict=True)
    )


def fetch_members(masters: Masters) -> dict[str, responses.Member]:
    """Return all masters by id, as the leader knows them."""
    with masters.api() as api:
        membership: Membership = api.get("/v1/masters")
    return {member["id"]: member for member in membership["members"]}
