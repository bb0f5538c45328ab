import os
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from tests.harness.host_features import needs_ipv6
from tests.harness.other_user import NOBODY, connected_as_nobody
from trimast.auth.connection_owner import ConnectionOwners, SocketAddress, is_over_loopback

Ends = tuple[SocketAddress, SocketAddress]


@pytest.fixture(params=[True, False], ids=["netlink", "proc"])
def owners(request: pytest.FixtureRequest) -> ConnectionOwners:
    made = ConnectionOwners(use_netlink=request.param)
    assert made.uses_netlink == request.param
    return made


@contextmanager
def listening(host: str = "127.0.0.1") -> Iterator[socket.socket]:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    is_dual = host == "::"
    with socket.create_server((host, 0), family=family, dualstack_ipv6=is_dual) as server:
        server.settimeout(10)
        yield server


def ends_of(accepted: socket.socket) -> Ends:
    """Addresses of the connection, the peer's first."""
    theirs, ours = accepted.getpeername(), accepted.getsockname()
    return theirs[:2], ours[:2]


@pytest.mark.parametrize(
    ("listens", "dials"),
    [
        ("127.0.0.1", "127.0.0.1"),
        pytest.param("::1", "::1", marks=needs_ipv6),
        pytest.param("::", "127.0.0.1", marks=needs_ipv6),
        pytest.param("::", "::ffff:127.0.0.1", marks=needs_ipv6),
        pytest.param("127.0.0.1", "::ffff:127.0.0.1", marks=needs_ipv6),
    ],
)
def test_the_user_of_the_peer_is_found(owners: ConnectionOwners, listens: str, dials: str) -> None:
    with listening(listens) as server:
        port = server.getsockname()[1]
        with socket.create_connection((dials, port)), closing(server.accept()[0]) as accepted:
            assert owners.uid(*ends_of(accepted)) == os.geteuid()
        with connected_as_nobody(dials, port), closing(server.accept()[0]) as accepted:
            assert owners.uid(*ends_of(accepted)) == NOBODY


def test_a_connection_closed_by_its_user_does_not_count_as_one_of_root(
    owners: ConnectionOwners,
) -> None:
    with listening() as server:
        with socket.create_connection(server.getsockname()):
            accepted, _ = server.accept()
        with accepted:
            assert owners.uid(*ends_of(accepted)) is None


def test_a_client_that_has_finished_sending_is_still_identified(owners: ConnectionOwners) -> None:
    with listening() as server, socket.create_connection(server.getsockname()) as client:
        client.shutdown(socket.SHUT_WR)
        with closing(server.accept()[0]) as accepted:
            assert accepted.recv(1) == b""
            assert owners.uid(*ends_of(accepted)) == os.geteuid()


def test_a_connection_before_its_accept_does_not_count_as_one_of_root(
    owners: ConnectionOwners,
) -> None:
    with listening() as server, socket.create_connection(server.getsockname()) as client:
        assert owners.uid(*ends_of(client)) is None
        with closing(server.accept()[0]):
            assert owners.uid(*ends_of(client)) == os.geteuid()


def test_a_listening_socket_is_not_a_connection(owners: ConnectionOwners) -> None:
    with listening() as server, listening() as other:
        assert owners.uid(other.getsockname(), server.getsockname()) is None


def test_connections_of_two_users_to_one_port_are_told_apart(owners: ConnectionOwners) -> None:
    with (
        listening() as server,
        connected_as_nobody(*server.getsockname()),
        closing(server.accept()[0]) as of_nobody,
        socket.create_connection(server.getsockname()),
        closing(server.accept()[0]) as own,
    ):
        found = [owners.uid(*ends_of(end)) for _ in range(10) for end in (own, of_nobody)]
        assert found == [os.geteuid(), NOBODY] * 10


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("127.0.0.1", True),
        ("127.1.2.3", True),
        ("::1", True),
        ("::ffff:127.0.0.1", True),
        ("10.0.0.1", False),
        ("::ffff:10.0.0.1", False),
        ("fe80::1%eth0", False),
    ],
)
def test_loopback_has_several_addresses(host: str, *, expected: bool) -> None:
    assert is_over_loopback((host, 5052)) == expected
