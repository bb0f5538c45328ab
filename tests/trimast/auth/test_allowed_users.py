import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.harness.other_user import start_as_nobody
from trimast.auth.allowed_users import PortOwners

LISTEN = """
import socket, sys
with socket.create_server((sys.argv[1], 0)) as listener:
    print(listener.getsockname()[1], flush=True)
    connection, _ = listener.accept()
print(flush=True)
sys.stdin.read()
"""
"""Accepts one connection, closes the port and keeps the connection."""
NOT_TRUSTED = "belongs to nobody; if it is a master of yours, add --allow-users nobody"


@contextmanager
def port_of_nobody(host: str = "127.0.0.1") -> Iterator[tuple[int, subprocess.Popen[str]]]:
    with start_as_nobody("-c", LISTEN, host) as process:
        assert process.stdout is not None
        try:
            yield int(process.stdout.readline()), process
        finally:
            process.kill()


@pytest.mark.parametrize(
    ("listens", "address"),
    [("127.0.0.1", "127.0.0.1"), ("127.0.0.1", "localhost"), ("0.0.0.0", "127.0.0.1")],
)
def test_a_port_of_another_user_is_not_trusted(listens: str, address: str) -> None:
    with port_of_nobody(listens) as (port, _):
        where = f"{address}:{port}"
        assert PortOwners([]).validate_port_owner(where, is_connected=False) == NOT_TRUSTED
        assert PortOwners(["nobody"]).validate_port_owner(where, is_connected=False) is None


def test_ports_of_root_of_other_machines_and_unused_ones_are_trusted() -> None:
    owners = PortOwners([])
    with socket.create_server(("127.0.0.1", 0)) as own:
        where = f"127.0.0.1:{own.getsockname()[1]}"
        assert owners.validate_port_owner(where, is_connected=True) is None
    assert owners.validate_port_owner(where, is_connected=True) is None
    assert owners.validate_port_owner("10.0.0.1:5052", is_connected=True) is None


def test_a_connection_stays_untrusted_after_the_port_has_changed_its_owner() -> None:
    owners = PortOwners([])
    with port_of_nobody() as (port, process), socket.create_connection(("127.0.0.1", port)):
        assert process.stdout is not None
        process.stdout.readline()
        with socket.create_server(("127.0.0.1", port)):
            where = f"127.0.0.1:{port}"
            assert owners.validate_port_owner(where, is_connected=False) is None
            assert owners.validate_port_owner(where, is_connected=True) == NOT_TRUSTED
