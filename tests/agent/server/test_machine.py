from pathlib import Path

import pytest

from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.server import machine


def test_the_machine_has_resources_for_tasks(tmp_path: Path) -> None:
    found = machine.detect_resources(tmp_path)
    for name in ("cpus", "mem", "disk"):
        assert found.scalar_milli(name) > 0


def test_agents_share_the_machine(tmp_path: Path) -> None:
    whole, third = (machine.detect_resources(tmp_path, agents) for agents in (1, 3))
    for name in ("mem", "disk"):
        assert 3 * third.scalar_milli(name) <= whole.scalar_milli(name)
    assert third.scalar_milli("cpus") == max(1000, whole.scalar_milli("cpus") // 3)


@pytest.mark.parametrize(
    ("host", "address"),
    [("10.1.2.3", "10.1.2.3"), ("localhost", "127.0.0.1"), ("no.such.name.invalid", "")],
)
def test_the_address_is_the_one_that_it_listens_on(host: str, address: str) -> None:
    assert machine.address(host) == address


def test_a_wildcard_address_is_replaced_by_that_of_the_host_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(machine, "hostname", lambda: "localhost")
    assert machine.address("0.0.0.0") == machine.address("") == "127.0.0.1"


def test_the_machine_has_a_host_name_and_a_boot_id() -> None:
    assert machine.hostname()
    assert len(boot_id()) == 36
