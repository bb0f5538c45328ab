"""Keeps one client per cluster for all threads of a program, so that connections are reused."""

import os
import time
import weakref
from collections.abc import Sequence
from typing import Final

from trimast.auth.known_clusters import IDENTITY_VARIABLE, VARIABLE
from trimast.jobs.api import JobApi
from trimast.jobs.masters import (
    CLUSTER_VARIABLE,
    MASTERS_VARIABLE,
    ClusterNotChosen,
    FoundCluster,
    choose_cluster,
    parse_addresses,
)
from trimast.net.client.api_client import ApiClient
from trimast.net.errors import ClusterError, NoLeader
from trimast.net.server.listener import is_listening

TIMEOUT_S: Final = 30.0
CHOICE_TTL_S: Final = 1.0
"""Choosing a cluster reads several files, which takes about as long as a request."""
_VARIABLES: Final = (
    *(MASTERS_VARIABLE, CLUSTER_VARIABLE, IDENTITY_VARIABLE, VARIABLE),
    *("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"),
)

# There is no lock, since a forked process could inherit it locked. A race costs one connection.
_chosen: Final[dict[tuple[object, ...], tuple[float, FoundCluster, JobApi]]] = {}


def as_addresses(masters: str | Sequence[str]) -> tuple[str, ...]:
    """Return the HTTP addresses of a list or a comma-separated string. Raises ValueError."""
    text = masters if isinstance(masters, str) else ",".join(masters)
    if not text:
        return ()
    return parse_addresses(text, "masters")


def has_cluster() -> bool:
    """Return whether a cluster is running locally, named by a variable, or known from a login.

    No request is sent. An ambiguous or invalid choice counts, so that its first use reports it.
    """
    try:
        return not choose_cluster().is_guess
    except ClusterNotChosen:
        return True


def connect(masters: str | Sequence[str]) -> JobApi:
    """Return the client of a cluster. It connects when it is first used.

    Args:
        masters: HTTP addresses, or none for the cluster that the CLI would use.

    Raises:
        ClusterError: The choice of cluster is ambiguous or invalid.
    """
    addresses = as_addresses(masters)
    key = (addresses, *map(os.environ.get, _VARIABLES))
    chosen_s, known, client = _chosen.get(key) or (0.0, None, None)
    if client is not None and time.monotonic() - chosen_s < CHOICE_TTL_S:
        return client
    try:
        found = choose_cluster(addresses)
    except ClusterNotChosen as error:
        raise ClusterError(str(error)) from None
    if found.is_guess and not any(map(is_listening, found.masters)):
        raise NoLeader(
            "no cluster is known here: start one with `trimast up`, log in to one with"
            " `trimast login`, or name its masters with `masters`"
        )
    if client is None or found != known:
        api = ApiClient(found.masters, TIMEOUT_S, found.identity, local_http=found.local_http)
        client = JobApi(api, is_local=found.is_local)
        weakref.finalize(client, api.close)  # At exit, or once it is replaced and unused.
    _chosen[key] = time.monotonic(), found, client
    return client
