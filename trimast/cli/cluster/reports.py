"""Collects the status of each master, at its own address or through a load balancer."""

import json
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Final

from trimast.auth.identity_directory import balancer_in
from trimast.cli.connection import Masters
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.master_locator import MASTER_STATUS_PATH, POLL_TIMEOUT_S
from trimast.net.client.responses import MasterStatus
from trimast.net.errors import ADDRESSEE_HEADER, ClusterError, error_from_response

RESPONSE_TIMEOUT_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class MasterReports:
    """The masters that have responded.

    Attributes:
        statuses: The status of each master, by its id.
        addresses: The HTTP address through which each master was reached, by its id.
        untrusted: The HTTP addresses of the masters whose certificates this login does not trust.
    """

    statuses: Mapping[str, MasterStatus]
    addresses: Mapping[str, str]
    untrusted: frozenset[str]


def collect_reports(masters: Masters) -> MasterReports:
    """Ask all masters for their status. Raises ClusterError if they refuse this user."""
    api = masters.api()
    polled = api.poll_masters(is_patient=masters.is_patient)
    statuses = {status["id"]: status for status in polled.values()}
    addresses = {status["id"]: address for address, status in polled.items()}
    unasked = {
        spare["id"]: spare["http"]
        for status in polled.values()
        for spare in status.get("spares", ())
    }
    if balancers := _list_balancers(polled):
        members = {member["id"] for status in polled.values() for member in status["members"]}
        unasked = dict.fromkeys([*members, *unasked], balancers[0])
    unasked = {name: address for name, address in unasked.items() if name not in statuses}
    with ThreadPoolExecutor() as pool:
        responses = pool.map(partial(_ask, masters), unasked.values(), unasked.keys())
        for address, response in zip(unasked.values(), responses, strict=True):
            if response is not None:
                statuses[response["id"]] = response
                addresses[response["id"]] = address
    return MasterReports(statuses, addresses, api.untrusted_masters)


def find_required_balancer(masters: Masters) -> str | None:
    """Return the load balancer of the user's login, if no other address responds."""
    login = masters.certificate_directory()
    if login is None or not (balancer := balancer_in(login)):
        return None
    polled = masters.api().poll_masters(is_patient=masters.is_patient)
    if polled.keys() - {balancer}:
        return None
    return balancer


def _list_balancers(polled: Mapping[str, MasterStatus]) -> list[str]:
    """Return the addresses that have responded, but that no master advertises."""
    advertised = {
        master["http"]
        for status in polled.values()
        for master in (*status["members"], *status.get("spares", ()))
    }
    return sorted(polled.keys() - advertised)


def _ask(masters: Masters, address: str, master_id: str) -> MasterStatus | None:
    timeout_s = masters.response_timeout_s
    if not masters.is_patient:
        timeout_s = min(timeout_s, POLL_TIMEOUT_S)
    try:
        body = fetch(masters.master_at(address), MASTER_STATUS_PATH, timeout_s, master_id)
        status: MasterStatus = json.loads(body)
    except ClusterError, ValueError:
        return None
    return status


def fetch(peer: HttpPeer, path: str, timeout_s: float, master_id: str = "") -> bytes:
    """Return the body of one master's or agent's response to a GET, or raise ClusterError.

    Args:
        master_id: The master that must respond, in case `peer` is a load balancer.
    """
    timeout_s = min(timeout_s, RESPONSE_TIMEOUT_S)
    headers = {ADDRESSEE_HEADER: master_id} if master_id else {}
    try:
        with peer.connect(timeout_s) as connection:
            connection.send("GET", path, timeout_s=timeout_s, headers=headers)
            response = connection.receive()
    except (OSError, ValueError) as error:
        raise ClusterError(f"{peer} does not respond: {error}") from error
    if response.status != 200:
        raise error_from_response(response.status, response.body)
    return response.body
