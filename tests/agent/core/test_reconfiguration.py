"""Changed resources and attributes are accepted or refused."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, INFO, RULES, accepted
from trimast.agent.core.effects import WriteRecords
from trimast.agent.core.reconfiguration import Reconfiguration, describe, forbidden_changes
from trimast.agent.core.records import AgentConfigured, AgentRegistered, Record
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentState
from trimast.agent.core.write_ahead import records_of
from trimast.model.attributes import attributes_from_text
from trimast.model.resource_syntax import resources_from_text

EQUAL, ADDITIVE, ANY = Reconfiguration
RESOURCES = "cpus:4;mem:1024;ports:[31000-32000]"
ATTRIBUTES = "rack:r1"


def state_with(resources: str, attributes: str, records: list[Record]) -> AgentState:
    info = replace(
        INFO,
        resources=resources_from_text(resources),
        attributes=attributes_from_text(attributes),
    )
    return recover(records, RULES, info)[0]


def restarted(resources: str, attributes: str, *, with_task: bool = True) -> AgentState:
    """A restarted agent that had RESOURCES, ATTRIBUTES and a task."""
    before = state_with(RESOURCES, ATTRIBUTES, [])
    [written] = describe(before)
    assert isinstance(written, WriteRecords)
    records: list[Record] = [AgentRegistered(AGENT), *written.records]
    return state_with(resources, attributes, [*records, accepted()] if with_task else records)


@pytest.mark.parametrize("allowed", Reconfiguration)
def test_unchanged_settings_are_not_recorded_again(allowed: Reconfiguration) -> None:
    state = restarted("mem:1024;cpus:4;ports:[31000-32000]", ATTRIBUTES)
    assert forbidden_changes(state, allowed) == ""
    assert describe(state) == []


MORE = "cpus:8;mem:1024;disk:10;ports:[31000-33000]"


@pytest.mark.parametrize(
    ("resources", "attributes", "equal", "additive"),
    [
        (MORE, ATTRIBUTES, f"resources were {RESOURCES} and are now", ""),
        (RESOURCES, "rack:r1;gpu:no", "attribute gpu:no is new", ""),
        ("cpus:2;mem:1024;ports:[31000-32000]", ATTRIBUTES, "resources were", "resources were"),
        ("cpus:4;mem:1024", ATTRIBUTES, "resources were", "resources were"),
        (RESOURCES, "rack:r2", "attribute rack:r1 was removed", "attribute rack:r1 was removed"),
    ],
)
def test_forbidden_changes_are_named(
    resources: str, attributes: str, equal: str, additive: str
) -> None:
    state = restarted(resources, attributes)
    assert equal in forbidden_changes(state, EQUAL)
    assert forbidden_changes(state, EQUAL) != ""
    assert additive in forbidden_changes(state, ADDITIVE)
    assert bool(forbidden_changes(state, ADDITIVE)) == bool(additive)
    assert forbidden_changes(state, ANY) == ""


def test_without_tasks_all_changes_are_allowed() -> None:
    assert forbidden_changes(restarted("cpus:1", "", with_task=False), EQUAL) == ""


def test_the_next_restart_compares_with_the_changed_settings() -> None:
    state = restarted("cpus:8", "a:b")
    assert describe(state) == [WriteRecords(1, (AgentConfigured("cpus:8", (("a", "b"),)),))]
    assert describe(state) == []


def test_unchanged_resources_are_not_named_among_the_changes() -> None:
    state = restarted(RESOURCES, "rack:r1;gpu:no")
    assert forbidden_changes(state, Reconfiguration.EQUAL) == "attribute gpu:no is new"


def test_a_journal_without_settings_forbids_nothing() -> None:
    state = state_with(RESOURCES, ATTRIBUTES, [AgentRegistered(AGENT), accepted()])
    assert forbidden_changes(state, Reconfiguration.EQUAL) == ""


def test_the_recorded_settings_survive_a_compaction() -> None:
    state = state_with(MORE, ATTRIBUTES, records_of(restarted(RESOURCES, ATTRIBUTES)))
    assert "resources were" in forbidden_changes(state, Reconfiguration.EQUAL)


def test_tasks_from_before_a_reboot_forbid_no_change() -> None:
    state = restarted("cpus:4;mem:1022", ATTRIBUTES)
    state.info = replace(state.info, boot_id="boot-2")
    assert forbidden_changes(state, EQUAL) == ""
