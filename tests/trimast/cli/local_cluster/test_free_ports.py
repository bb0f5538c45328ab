"""Free ports, outside of the range for outgoing connections."""

import socket
from pathlib import Path
from random import Random

import pytest

from trimast.cli.local import AGENTS_MAX, MASTERS_MAX
from trimast.cli.local_cluster.free_ports import default_ports, free_ports, is_free


def test_free_ports_are_below_those_of_outgoing_connections() -> None:
    text = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii")
    ports = free_ports(20, Random(1))
    assert len(set(ports)) == 20
    assert max(ports) < max(11_000, int(text.split()[0]))
    assert not set(free_ports(5, Random(1), taken=ports)) & set(ports)


def test_a_port_in_use_is_not_free() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert not is_free(server.getsockname()[1])


def test_browsers_accept_all_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """In Chromium, ERR_UNSAFE_PORT; in Firefox, "This address is restricted"."""
    assert not is_free(5060)
    monkeypatch.setattr(socket.socket, "bind", lambda _self, _address: None)
    assert default_ports(MASTERS_MAX, AGENTS_MAX) is not None
    monkeypatch.setattr(Random, "sample", lambda _self, _ports, k: [10_080, 10_081, 10_082][:k])
    assert 10_080 not in free_ports(1, Random(1))


def test_the_usual_ports_begin_with_5050_if_all_are_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.cli.local_cluster.free_ports.is_free", lambda port: port != 5351)
    assert default_ports(masters=2, agents=1) == [5050, 5052, 5053, 5150, 5152, 5153, 5051]
    assert default_ports(masters=1, agents=4) is None


def test_free_ports_are_not_those_of_tasks() -> None:
    assert max(free_ports(500, Random(1))) < 31_000
