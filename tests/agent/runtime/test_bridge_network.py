"""The firewall rules of the bridge, with a list in the place of iptables."""

import pytest

from trimast.agent.runtime import bridge
from trimast.agent.runtime.bridge import BridgeNetwork


def test_rules_are_set_once_and_again_after_another_program_has_deleted_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rules: list[str] = []

    def iptables(table: str, action: str, words: str) -> str:
        if action == "-I":
            rules.append(words)
        return "" if words in rules else "no such rule"

    monkeypatch.setattr(bridge, "_iptables", iptables)
    network = BridgeNetwork("172.27.64.0/20")
    network.set_rules()
    at_first = [*rules]
    network.set_rules()
    assert rules == at_first
    rules.clear()
    network.set_rules()
    assert rules == at_first != []
