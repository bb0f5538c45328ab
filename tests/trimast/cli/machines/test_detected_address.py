"""The address that `trimast init` chooses on a machine with several."""

import socket
from types import SimpleNamespace

import psutil
import pytest

from trimast.cli.machines.directories import choose_endpoint


@pytest.mark.parametrize("addresses", [["10.0.2.15", "192.168.56.10"], ["127.0.0.1", "10.0.2.15"]])
def test_the_nat_address_of_a_guest_is_the_last_choice(
    addresses: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    entries = [SimpleNamespace(family=socket.AF_INET, address=address) for address in addresses]
    monkeypatch.setattr(psutil, "net_if_addrs", lambda: {"eth0": entries})
    assert choose_endpoint(None, "0.0.0.0").advertised == addresses[-1]
