"""Boots a machine from a template: waits for the cluster, or founds it.

See `docs/guides/templates.md`.
"""

import asyncio
import secrets
import socket
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Final

import click
import msgspec

from trimast.auth.bootstrap import found_from_charter
from trimast.auth.charter import REFOUNDED_ADVICE, RESTORE_ADVICE, Charter, parse_charter
from trimast.auth.cluster_names import resolve_address
from trimast.auth.identity_directory import CERTIFICATE_FILE, FOUNDING_FILE, write_private
from trimast.cli.cluster.health import QuorumNotReady
from trimast.cli.errors import Failed, Interrupted, InvalidUsage, Terminated, run_async
from trimast.cli.machines.admission import report_quorum
from trimast.cli.machines.ballot_exchange import fetch_ballot, serve_ballot
from trimast.cli.machines.directories import FIRST_MASTER, OWN_NAME_ON_DEBIAN, Endpoint, Machine
from trimast.cli.machines.founder_election import (
    Ballot,
    advance_ballot,
    count_quorum,
    is_candidate_missing,
)
from trimast.cli.machines.startup import is_running, start
from trimast.model.addresses import address_in, host_in, split_host_port
from trimast.model.identity import IdentityKind
from trimast.model.join_token import BadToken, JoinToken
from trimast.net.client.enrollment import (
    CannotEnroll,
    LeaderUnknown,
    UnknownAuthority,
    pin_authority,
)
from trimast.net.server.listener import resolve_host
from trimast.process.clock import wall_ms
from trimast.process.service_account import acting_as

RETRY_S: Final = 1.0
BALLOT_POLL_S: Final = 0.25
_START_OVER: Final = "replace all masters, with new templates from `trimast template create`"


class WaitingNotices:
    """Prints each reason for waiting once."""

    def __init__(self) -> None:
        self._last_reason = ""

    def report(self, reason: str) -> None:
        if reason != self._last_reason:
            click.echo(f"waiting: {reason}", err=True)
        self._last_reason = reason


def boot_from_template(
    here: Machine,
    template: JoinToken,
    endpoint: Endpoint,
    join: Callable[[JoinToken], None],
    *,
    chosen_id: str | None,
    starts: bool,
) -> None:
    """Retry until this machine is in service.

    Args:
        join: Makes one attempt with an ordinary token, and raises Failed.

    Raises:
        InvalidUsage: Waiting cannot help.
        QuorumNotReady: This master is in service, but the next one must not stop.
    """
    notices = WaitingNotices()
    here.check_data_directory()
    if template.charter and starts and _is_empty(here):
        here.check_ports(endpoint)
        election = FounderElection(here, template, endpoint, notices)
        if run_async(election.run):
            _found(here, template, election.charter, endpoint, chosen_id or FIRST_MASTER)
            return
    while True:
        try:
            join(run_async(partial(pin_authority, template)))
        except CannotEnroll as error:
            notices.report(_explain_absence(template, error))
        except InvalidUsage, Interrupted, Terminated, QuorumNotReady:
            raise
        except Failed as error:
            notices.report(_explain_failure(error))
        else:
            return
        # There may be no cluster to respond until this master runs again.
        if starts and _has_master(here) and not is_running(here):
            try:
                start(here)
            except Failed as error:
                notices.report(error.message)
        time.sleep(RETRY_S)


def _has_master(here: Machine) -> bool:
    is_configured = here.kind == "master" and "identity" in here.read_settings()
    return is_configured and (here.identity / CERTIFICATE_FILE).exists()


def _is_empty(here: Machine) -> bool:
    return not _has_master(here) and not here.has_data()


def _explain_absence(template: JoinToken, error: CannotEnroll) -> str:
    reason = f"no master accepts this template ({error})"
    if template.kind is IdentityKind.MASTER:
        reason += f"; {RESTORE_ADVICE}"
    if template.charter:
        reason += f"; if the cluster was never in use, {_START_OVER}"
    return reason


def _explain_failure(error: Failed) -> str:
    if not isinstance(error.__cause__, LeaderUnknown):
        return error.message
    return (
        f"{error.message}; if this lasts, start the voters that are down. If they are destroyed, "
        "see `trimast recover --help` on a remaining master"
    )


def _found(
    here: Machine, template: JoinToken, charter: Charter, endpoint: Endpoint, name: str
) -> None:
    addresses = here.master_addresses(endpoint.advertised)
    found_from_charter(charter, template.secret, name, here.identity, addresses)
    # The settings come last: without them, a repeated command creates the keys again.
    here.write_master_settings(charter.cluster, name, endpoint)
    start(here)
    while (here.identity / FOUNDING_FILE).exists():
        if not is_running(here):
            raise Failed("the master has exited before it founded the cluster; see its log")
        time.sleep(BALLOT_POLL_S)
    click.echo(f"founded the cluster {charter.cluster} as master {name}")
    click.echo(
        f"This cluster is new and empty. {REFOUNDED_ADVICE}. To rule that out from now on, boot "
        "further masters from the files of `trimast template issue`.",
        err=True,
    )
    report_quorum(here, name, endpoint)


class FounderElection:
    """Performs the I/O of `trimast.cli.machines.founder_election` for one machine.

    Raises:
        InvalidUsage: The template's charter is malformed.
    """

    def __init__(
        self, here: Machine, template: JoinToken, endpoint: Endpoint, notices: WaitingNotices
    ) -> None:
        try:
            self.charter: Final = parse_charter(template.charter)
        except BadToken as error:
            raise InvalidUsage(str(error)) from error
        self._here = here
        self._template = template
        self._endpoint = endpoint
        self._notices = notices
        self._local_address = here.master_addresses(endpoint.local)["http"]
        # A vote counts only for its own template.
        self._path = here.identity / f"ballot-{template.authority.hex()}"
        self._ballot = self._load_ballot()

    async def run(self) -> bool:
        """Return True if this machine must found the cluster, and False if it must join."""
        # This machine may have been down since it won, while its voters were replaced.
        if self._ballot.has_won and await self._is_founded():
            return False
        _, port = split_host_port(self._local_address)
        secret = self._template.secret
        server = await serve_ballot(self._endpoint.bound, port, secret, lambda: self._ballot)
        with closing(server):
            search = asyncio.create_task(self._wait_for_cluster())
            voting = asyncio.create_task(self._vote())
            done, pending = await asyncio.wait([search, voting], return_when="FIRST_COMPLETED")
            for task in pending:
                task.cancel()
            await asyncio.gather(*pending, return_exceptions=True)
        if search in done:
            search.result()
            return False
        return voting.result()

    async def _wait_for_cluster(self) -> None:
        while not await self._is_founded():  # noqa: ASYNC110 - It polls other machines.
            await asyncio.sleep(RETRY_S)

    async def _vote(self) -> bool:
        """Return True once this machine has won, or False once the right to found has expired."""
        while wall_ms() < self.charter.expires_at_ms:
            if self._ballot.has_won:
                return True
            await asyncio.sleep(BALLOT_POLL_S)
            await self._read_ballots()
        click.echo("this template's right to found has expired, so it only joins", err=True)
        return False

    async def _read_ballots(self) -> None:
        addresses = await asyncio.to_thread(self._resolve_masters)
        if not addresses:
            return
        requests = (fetch_ballot(address, self._template.secret) for address in addresses)
        ballots = dict(zip(addresses, await asyncio.gather(*requests), strict=True))
        seen = [ballot for ballot in ballots.values() if ballot is not None]
        absent = [address for address, ballot in ballots.items() if ballot is None]
        is_fixed = all(address_in(host_in(address)) for address in self._template.addresses)
        quorum = count_quorum(self.charter.size, len(addresses), is_fixed=is_fixed)
        ballot = advance_ballot(self._ballot, seen, quorum)
        if ballot != self._ballot:
            # The votes may come from a majority of a cluster that has lost its disks.
            if ballot.has_won and absent and await self._is_founded():
                return
            self._store_ballot(ballot)
            self._ballot = ballot
        reason = f"no cluster responds; empty masters: {len(seen)}, and {quorum} can found it"
        if absent:
            reason += f" (missing: {', '.join(absent)})"
        if len(seen) >= quorum:
            reason = "the masters elect a founder"
        if is_candidate_missing(seen):
            reason = (
                "the founder is chosen, and does not respond while its master starts. No other "
                "takes its place. If this lasts for minutes, check its network, or boot it "
                f"again; if it is destroyed, {_START_OVER}"
            )
        self._notices.report(reason)

    async def _is_founded(self) -> bool:
        """Return whether any master of a cluster responds at the template's addresses."""
        try:
            await pin_authority(self._template)
        except UnknownAuthority:
            return True  # A revoked template must not found a second cluster beside its own.
        except CannotEnroll:
            return False
        return True

    def _resolve_masters(self) -> list[str]:
        """Return one address for each master, or [] if any of them is unknown."""
        # With both families, a machine would count twice.
        is_ipv6 = ":" in resolve_host(self._endpoint.advertised)
        family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
        # A machine behind NAT may not reach itself at its public address.
        own_hosts = {OWN_NAME_ON_DEBIAN, self._endpoint.advertised}
        addresses = set[str]()
        for name in self._template.addresses:
            resolved = resolve_address(name, family)
            if not resolved:
                self._notices.report(f"{host_in(name)} has no address yet")
                return []
            for address in resolved:
                if host_in(address) in own_hosts:
                    addresses.add(self._local_address)
                else:
                    addresses.add(address)
        return sorted(addresses)

    def _load_ballot(self) -> Ballot:
        with acting_as(self._here.account):
            self._here.identity.mkdir(mode=0o700, parents=True, exist_ok=True)
            with suppress(FileNotFoundError):
                return msgspec.json.decode(self._path.read_bytes(), type=Ballot)
        machine_id = secrets.token_hex(16)
        ballot = Ballot(machine_id, vote=machine_id)
        self._store_ballot(ballot)
        return ballot

    def _store_ballot(self, ballot: Ballot) -> None:
        write_private(self._path, msgspec.json.encode(ballot))
