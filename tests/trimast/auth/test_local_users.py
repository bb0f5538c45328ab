import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from tests.harness.host_features import needs_user_namespaces
from tests.harness.other_user import connected_as_nobody, skip_unless_root
from trimast.auth.allowed_users import UnknownUser, name_of
from trimast.auth.connection_owner import SocketAddress
from trimast.auth.local_users import LocalUsers
from trimast.auth.principal import Unidentified

Ends = tuple[SocketAddress, SocketAddress]
OWNER = name_of(os.geteuid())
REFUSAL = f"this cluster belongs to {OWNER}; ask for --allow-users, or run as {OWNER}"
IN_A_CONTAINER = """
import socket
from trimast.auth.local_users import LocalUsers
from trimast.auth.principal import Unidentified
with socket.create_server(("127.0.0.1", 0)) as server:
    print(server.getsockname()[1], flush=True)
    accepted, peer = server.accept()
    try:
        LocalUsers(["65534"]).principal("http", peer, accepted.getsockname())
    except Unidentified as reason:
        print(reason)
"""
"""Allows 65534, the uid of all users that are unknown in this namespace."""


@contextmanager
def connection_of_nobody() -> Iterator[Ends]:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        connected_as_nobody(*server.getsockname()),
        closing(server.accept()[0]) as accepted,
    ):
        yield accepted.getpeername(), accepted.getsockname()


@contextmanager
def own_connection() -> Iterator[Ends]:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
        closing(server.accept()[0]),
    ):
        yield client.getsockname(), server.getsockname()


def refusal(
    users: LocalUsers, port: str, client: SocketAddress, server: SocketAddress
) -> str | None:
    try:
        users.principal(port, client, server)
    except Unidentified as reason:
        return str(reason)
    return None


def test_other_users_are_refused_with_the_owner_of_the_cluster() -> None:
    with connection_of_nobody() as ends:
        assert refusal(LocalUsers(), "grpc", *ends) == REFUSAL


@pytest.mark.parametrize("user", ["nobody", "65534"])
def test_allowed_users_are_served(user: str) -> None:
    with connection_of_nobody() as ends:
        assert refusal(LocalUsers([user]), "grpc", *ends) is None


def test_root_is_always_served(monkeypatch: pytest.MonkeyPatch) -> None:
    skip_unless_root()
    with own_connection() as of_root, connection_of_nobody() as of_nobody:
        monkeypatch.setattr(os, "geteuid", lambda: 65_534)
        users = LocalUsers()
        assert refusal(users, "grpc", *of_root) is None
        assert refusal(users, "grpc", *of_nobody) is None, "the owner of the process"


def test_a_closed_connection_is_refused_without_a_warning() -> None:
    with own_connection() as ends:
        pass
    with capture_logs() as logs, pytest.raises(Unidentified, match="the connection is closed"):
        LocalUsers().principal("grpc", *ends)
    assert logs == []


def test_only_loopback_connections_are_checked() -> None:
    assert refusal(LocalUsers(), "grpc", ("10.0.0.1", 40_000), ("10.0.0.2", 5052)) is None


def test_an_unknown_user_in_the_settings_is_refused() -> None:
    with pytest.raises(UnknownUser, match="allow_users: this machine has no user 'no-such-user'"):
        LocalUsers(["no-such-user"])


def test_refusals_are_counted_one_by_one_and_logged_together() -> None:
    registry = CollectorRegistry()
    users = LocalUsers([], registry)
    with connection_of_nobody() as ends, capture_logs() as logs:
        for _ in range(3):
            refusal(users, "http", *ends)
    [logged] = logs
    assert (logged["event"], logged["port"], logged["last_user"]) == (
        "user_refused",
        "http",
        "nobody",
    )
    assert registry.get_sample_value("trimast_users_refused_total", {"port": "http"}) == 3


@needs_user_namespaces
def test_users_without_a_uid_in_this_namespace_are_refused() -> None:
    with subprocess.Popen(
        ["unshare", "--user", "--map-root-user", sys.executable, "-c", IN_A_CONTAINER],
        stdout=subprocess.PIPE,
        text=True,
    ) as container:
        assert container.stdout is not None
        with connected_as_nobody("127.0.0.1", int(container.stdout.readline())):
            assert container.stdout.read().endswith(f"{REFUSAL}\n")
