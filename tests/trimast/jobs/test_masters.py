"""Python finds the cluster as the command line does; tests/trimast/cli/test_connection.py has the
whole order."""

import pytest

from trimast.jobs.masters import FoundCluster, choose_cluster, parse_addresses


def test_the_variable_names_the_masters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TRIMAST_MASTERS", "b:1, c:2")
    assert choose_cluster() == FoundCluster(("b:1", "c:2"))


@pytest.mark.parametrize("text", ["", "host", "host:x", "host:70000"])
def test_a_wrong_address_is_refused_with_its_setting(text: str) -> None:
    with pytest.raises(ValueError, match=r"^masters "):
        parse_addresses(text, "masters")
