"""Access rules of the masters, as an agent keeps them."""

from pathlib import Path

from agent.edge.access.rules_file import NAME, RulesFile
from trimast.model.access import FULL_ACCESS, AccessRules, Grant, KnownIdentity, Level
from trimast.model.identity import IdentityKind

ALICE = KnownIdentity(IdentityKind.USER, "alice", (b"k1", b"k2"))
RULES = AccessRules(3, b"authorities", (ALICE,), (("alice", Grant(Level.VIEWER, ("a/*",))),))


def test_rules_hold_after_a_restart(tmp_path: Path) -> None:
    RulesFile(tmp_path).keep(RULES)
    kept = RulesFile(tmp_path)
    assert kept.rules == RULES
    assert kept.knows(IdentityKind.USER, "alice", b"k2")
    assert not kept.knows(IdentityKind.USER, "alice", b"other")
    assert kept.knows(IdentityKind.AGENT, "S1", b"any"), "nobody has revoked it"
    assert kept.grant_of("alice") == Grant(Level.VIEWER, ("a/*",))
    assert kept.grant_of("bob") is None


def test_without_rules_the_authority_alone_decides(tmp_path: Path) -> None:
    rules = RulesFile(tmp_path)
    assert rules.knows(IdentityKind.USER, "anybody", b"key")
    assert rules.grant_of("anybody") == FULL_ACCESS


def test_a_damaged_file_is_replaced_by_the_next_leader(tmp_path: Path) -> None:
    (tmp_path / NAME).write_bytes(b"\xff" * 9)
    rules = RulesFile(tmp_path)
    rules.keep(RULES)
    assert RulesFile(tmp_path).rules == RULES
