"""Checks whether resources and attributes may change while tasks run."""

from enum import StrEnum

from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.records import AgentConfigured
from trimast.agent.core.state import AgentState
from trimast.agent.core.write_ahead import write
from trimast.model.resource_syntax import resources_from_text


class Reconfiguration(StrEnum):
    """The changes that are allowed while tasks run. Without tasks, any change is allowed."""

    EQUAL = "equal"
    ADDITIVE = "additive"
    ANY = "any"


def forbidden_changes(state: AgentState, allowed: Reconfiguration) -> str:
    """Return a description of the changes that are not allowed, or "" if there are none."""
    before = state.described
    now = _description(state)
    has_tasks = any(
        task.is_live and not state.is_inherited(task.metadata) for task in state.tasks.values()
    )
    if before is None or before == now or not has_tasks or allowed is Reconfiguration.ANY:
        return ""
    errors: list[str] = []
    old_resources = resources_from_text(before.resources)
    new_resources = state.info.resources
    is_less = not new_resources.covers(old_resources)
    if is_less or (allowed is Reconfiguration.EQUAL and new_resources != old_resources):
        errors.append(f"resources were {before.resources} and are now {now.resources}")
    old = set(before.attributes)
    new = set(now.attributes)
    gone = sorted(old - new)
    added = sorted(new - old)
    errors += [f"attribute {name}:{text} was removed" for name, text in gone]
    if allowed is Reconfiguration.EQUAL:
        errors += [f"attribute {name}:{text} is new" for name, text in added]
    return "; ".join(errors)


def describe(state: AgentState) -> list[AgentEffect]:
    """Record resources and attributes, to compare them after the next restart."""
    current = _description(state)
    if current == state.described:
        return []
    state.described = current
    return [write(state, [current])]


def _description(state: AgentState) -> AgentConfigured:
    attributes = tuple(sorted((a.name, a.text) for a in state.info.attributes))
    return AgentConfigured(str(state.info.resources), attributes)
