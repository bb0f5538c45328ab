"""Commands that messages and help texts suggest use valid identity kinds."""

import re
from pathlib import Path

import trimast.cli
from trimast.model.identity import IdentityKind


def test_suggested_commands_use_valid_identity_kinds() -> None:
    suggestion = re.compile(r"trimast (?:revoke|token) ([a-z]+) (?:NAME|\{)")
    sources = Path(trimast.cli.__file__).parent.rglob("*.py")
    kinds = {kind for path in sources for kind in suggestion.findall(path.read_text("utf-8"))}
    assert kinds
    assert kinds <= {kind.value for kind in IdentityKind}
