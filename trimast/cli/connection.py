"""Selects the cluster that a command connects to.

Every command imports this module first, so it imports neither gRPC nor `cryptography`.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from trimast.auth.known_clusters import directory_for, identity_for
from trimast.cli.errors import InvalidUsage
from trimast.jobs.masters import (
    ADDRESS_DEFAULT,
    MASTERS_VARIABLE,
    FoundCluster,
    find_default_cluster,
    parse_addresses,
)
from trimast.local.cluster_file import BadClusterFile, load
from trimast.model.identity import IdentityKind
from trimast.net.http_peer import HttpPeer

if TYPE_CHECKING:  # See `trimast/net/http_peer.py`.
    from trimast.auth.own_identity import OwnIdentity

TIMEOUT_DEFAULT_S: Final = 10.0
UNCONFIGURED_TIMEOUT_S: Final = 1.0
"""The leader search timeout on a machine that has no configured cluster and no local master."""

CommandT = TypeVar("CommandT", bound=Callable[..., Any])


@dataclass(frozen=True, slots=True)
class Masters:
    """The masters that a command connects to.

    Attributes:
        addresses: at least one gRPC address, as `host:port`.
        timeout_s: the timeout for finding the leader, and for each response.
        identity: defaults to the identity with which this user logged in.
        is_local, http: see `FoundCluster`.
    """

    addresses: tuple[str, ...]
    timeout_s: float
    identity: OwnIdentity | None = None
    is_local: bool = False
    http: Mapping[str, str] = field(default_factory=dict)

    def agent_at(self, http: str) -> HttpPeer:
        return self._peer(http, IdentityKind.AGENT)

    def master_at(self, http: str) -> HttpPeer:
        return self._peer(http, IdentityKind.MASTER)

    def _peer(self, http: str, kind: IdentityKind) -> HttpPeer:
        directory = self.certificate_directory()
        if directory is None:
            return HttpPeer(http, kind=kind)
        from trimast.auth.client_context import ClientCertificate

        return HttpPeer(http, ClientCertificate(directory), kind)

    def own_identity(self) -> OwnIdentity | None:
        own = self.identity or next(filter(None, map(identity_for, self.addresses)), None)
        if own is not None:
            from trimast.process.logs import set_up_logs

            set_up_logs("warning", as_json=False)  # Keeps certificate logs out of the output.
        return own

    def certificate_directory(self) -> Path | None:
        """Return the directory of `own_identity` without its slow imports."""
        if self.identity is not None:
            return self.identity.directory
        return next(filter(None, map(directory_for, self.addresses)), None)


def masters_options(command: CommandT) -> CommandT:
    """Add the options --master, --dir and --timeout; `resolve_masters` evaluates them."""
    for option in (
        click.option(
            "--timeout",
            "timeout_s",
            type=click.FloatRange(min=0),
            default=TIMEOUT_DEFAULT_S,
            show_default=True,
            metavar="SECONDS",
            help="How long to wait for a leader.",
        ),
        click.option(
            "--dir",
            "directory",
            type=click.Path(path_type=Path),
            help="Directory of a local cluster to connect to.",
        ),
        click.option(
            "--master",
            "master",
            metavar="HOST:PORT,...",
            help="gRPC addresses of one or more masters. Default: the value of "
            f"{MASTERS_VARIABLE}, else the local cluster, else the cluster of your last "
            "login.",
        ),
    ):
        command = option(command)
    return command


def resolve_masters(master: str | None, directory: Path | None, timeout_s: float) -> Masters:
    if master and directory:
        raise click.UsageError("--master and --dir are mutually exclusive")
    try:
        if directory is None:
            found = (
                FoundCluster(parse_addresses(master, "--master"))
                if master
                else find_default_cluster()
            )
            is_guess = not master and not os.environ.get(MASTERS_VARIABLE)
            if (
                is_guess
                and found.masters == (ADDRESS_DEFAULT,)
                and not _is_listening(ADDRESS_DEFAULT)
            ):
                click.echo(
                    "trimast: no cluster is known here: start one with `trimast up`, log in to one"
                    " with `trimast login`, or name a master with --master HOST:PORT",
                    err=True,
                )
                timeout_s = min(timeout_s, UNCONFIGURED_TIMEOUT_S)
            return Masters(found.masters, timeout_s, is_local=found.is_local, http=found.http)
        cluster = load(directory.absolute())
    except BadClusterFile as error:
        raise InvalidUsage(str(error)) from error
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    if cluster is None:
        raise InvalidUsage(
            f"there is no cluster in {directory}; start one: trimast up --dir {directory}"
        )
    return Masters(
        tuple(cluster.master_addresses), timeout_s, is_local=True, http=cluster.http_addresses
    )


def _is_listening(address: str) -> bool:
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), timeout=1):
            return True
    except OSError:
        return False
