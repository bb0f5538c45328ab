"""Commands that messages and help texts suggest, and those in the operator's guides, exist."""

import re
from pathlib import Path

import click
import pytest

import trimast.cli
from tests.harness.sources import ROOT, texts_of
from trimast.cli.__main__ import cli
from trimast.model.identity import IdentityKind

GUIDES = (
    "guides/runbook",
    "guides/deploying",
    "guides/machine-images",
    "guides/kubernetes",
    "guides/operating",
    "guides/changing-masters",
    "guides/backup-and-recovery",
    "guides/templates",
    "guides/agents",
    "guides/roles",
    "guides/pools",
    "guides/security",
    "reference/deployment",
    "reference/kubernetes",
    "reference/operations",
    "reference/agents",
    "reference/pools",
    "reference/security",
    "reference/membership",
    "reference/backups",
)


def test_suggested_commands_use_valid_identity_kinds() -> None:
    suggestion = re.compile(r"trimast (?:revoke|token) ([a-z]+) (?:NAME|\{)")
    sources = Path(trimast.cli.__file__).parent.rglob("*.py")
    kinds = {kind for path in sources for kind in suggestion.findall(path.read_text("utf-8"))}
    assert kinds
    assert kinds <= {kind.value for kind in IdentityKind}


@pytest.mark.parametrize("guide", GUIDES)
def test_commands_in_the_guides_exist(guide: str) -> None:
    text = (ROOT / "docs" / f"{guide}.md").read_text("utf-8")
    spans = re.findall(r"`trimast ([^`]+)`", text)
    lines = re.findall(r"^ *(?:echo \w+ \| )?trimast ([^#>\n]+)", text, re.M)
    assert [each for each in (*spans, *lines) if not exists(each)] == []


def test_commands_in_the_remedies_of_the_status_exist() -> None:
    texts = texts_of(ROOT / "trimast" / "monitoring" / "diagnosis.py")
    commands = [each for text in texts for each in re.findall(r"trimast ([^;]+)", text)]
    assert commands
    assert [each for each in commands if not exists(each)] == []


def exists(line: str) -> bool:
    """Return whether the subcommands and options of a command line are known."""
    words = line.partition(" -- ")[0].split()
    command: click.Command = cli
    context = click.Context(cli)
    while isinstance(command, click.Group) and words and words[0][0].isalpha():
        if (found := command.get_command(context, words.pop(0))) is None:
            return False
        command = found
    if command.context_settings.get("ignore_unknown_options") and not command.add_help_option:
        return True  # Another program parses the rest.
    options = {name for each in command.params for name in (*each.opts, *each.secondary_opts)}
    return {word for word in words if word.startswith("--")} <= {*options, "--help"}
