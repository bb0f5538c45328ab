"""New commands and rules are used only when every master supports them."""

import pytest

from tests.harness.registry.every_command import EVERY_COMMAND
from trimast.master.registry.apply import apply
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.commands import COMMANDS
from trimast.master.registry.outcome import APPLIED
from trimast.master.registry.state import RegistryState
from trimast.master.registry.versions import AdoptRules, validate_supported
from trimast.model.refusal import Refused
from trimast.model.releases import COMMAND_VERSION


def test_masters_support_all_of_their_commands() -> None:
    assert max(kind.SINCE for kind in COMMANDS) <= COMMAND_VERSION


@pytest.mark.parametrize("command", EVERY_COMMAND, ids=lambda each: type(each).__name__)
def test_every_command_says_what_it_does(command: Command) -> None:
    assert str(command)


def test_a_master_that_does_not_support_the_command_is_named() -> None:
    assert validate_supported(AdoptRules(2), {"m1": 2, "m2": 3}) is None
    assert validate_supported(AdoptRules(2), {"m1": 2, "m2": 1}) == (
        "cannot adopt version 2 of the rules: master m2 runs a release that does not support it; "
        "upgrade that master first"
    )


def test_a_master_that_was_never_connected_may_be_an_old_one() -> None:
    assert validate_supported(AdoptRules(2), {"m1": 3, "m2": None}) == (
        "cannot adopt version 2 of the rules: master m2 is unreachable and may not support it; "
        "start that master, or remove it"
    )


def test_the_version_of_the_rules_never_decreases() -> None:
    state = RegistryState()
    assert apply(state, 1, Entry(0, 0, AdoptRules(3))) == APPLIED
    assert isinstance(apply(state, 2, Entry(0, 0, AdoptRules(2))), Refused)
    assert (state.rules_version, state.command_version) == (3, 3)
