"""Each field that crosses releases has the position that it has had in every release."""

from collections.abc import Iterator
from dataclasses import is_dataclass
from pathlib import Path
from typing import Any, TypeAliasType, get_args, get_type_hints

import pytest
from msgspec import Struct

from tests.harness.releases import RELEASES
from tests.upgrade.layouts import list_layouts, parse_layouts
from trimast.agent import migrations
from trimast.agent.checkpoints import archive
from trimast.agent.core import records
from trimast.agent.launcher import journal, messages
from trimast.agent.launcher.orphans import OrphanExit
from trimast.agent.runtime.podman.records import ContainerRecord
from trimast.agent.sandbox import contents
from trimast.agent.server import core_failure
from trimast.auth.charter import Charter
from trimast.master.recovery.archive import FilePiece, SealKey
from trimast.master.registry.clock import ClockAnchor
from trimast.master.registry.command import Entry
from trimast.master.registry.commands import COMMANDS
from trimast.master.registry.snapshot import RegistrySnapshot
from trimast.master.server import registry_codec
from trimast.model.access import AccessRules, InitialAccess

RECORDED = Path(__file__).parent / "recorded"
FORMATS = (
    *(messages.Order, messages.Report, messages.TerminalMessage, journal.Record, OrphanExit),
    *(records.Record, AccessRules, ContainerRecord, core_failure._StoredFailures, archive._Header),
    *(*COMMANDS, Entry, RegistrySnapshot, registry_codec._StoredEntry),
    *(Charter, InitialAccess, SealKey, FilePiece, ClockAnchor),
    *vars(contents).values(),
    migrations._Bounds,
)
"""What is stored, or sent without protobuf. Each stands for all types that it contains."""
RENAMED = {
    # Release 2.0.0 gave this position another meaning; see `agent/migrations.py`.
    ("Greeting", "sees_bursts"): "can_mount_sandbox",
    ("ContainerRecord", "is_from_before_1_2"): "unused",
}


def find_classes(kind: Any, seen: set[type]) -> Iterator[type]:
    if isinstance(kind, TypeAliasType):
        kind = kind.__value__
    parts = get_args(kind)
    is_class = isinstance(kind, type)
    if is_class and (issubclass(kind, Struct | tuple) or is_dataclass(kind)) and kind not in seen:
        seen.add(kind)
        yield kind
        parts = tuple(get_type_hints(kind).values())
    for part in parts:
        yield from find_classes(part, seen)


def list_current_layouts() -> dict[str, dict[int, str]]:
    seen: set[type] = set()
    names = {
        f"{kind.__module__}.{kind.__name__}"
        for root in FORMATS
        for kind in find_classes(root, seen)
    }
    layouts = list_layouts().items()
    return {name: it for name, it in layouts if name in names or name.startswith("trimast.v1.")}


def find_moved_fields(version: str, current: dict[str, dict[int, str]]) -> Iterator[str]:
    released = parse_layouts((RECORDED / f"layouts-{version}").read_text())
    for name, layout in current.items():
        is_protobuf = name.startswith("trimast.v1.")
        short_name = name.rpartition(".")[2]
        old_names = [name] if name in released else []
        if not old_names and not is_protobuf:  # The class may have been in another module.
            suffix = f".{short_name}"
            old_names = [it for it in released if it.endswith(suffix) and ".v1." not in it]
        for old_name in old_names:
            for position, field in released[old_name].items():
                is_retired = is_protobuf and position not in layout and field not in layout.values()
                is_kept = RENAMED.get((short_name, field), field) == layout.get(position)
                if not is_kept and not is_retired:
                    yield f"{name}: position {position} was {field}, and is {layout.get(position)}"


@pytest.mark.parametrize("version", RELEASES)
def test_no_field_has_changed_its_position(version):
    assert list(find_moved_fields(version, list_current_layouts())) == []


@pytest.mark.parametrize(
    "name",
    [
        "trimast.agent.launcher.messages.Greeting",
        "trimast.master.registry.records.AgentRecord",
        "trimast.v1.Hello",
    ],
)
def test_a_reused_position_is_found(name):
    current = list_current_layouts()
    current[name][1] = "another"
    [problem] = find_moved_fields("2.0.0", current)
    assert problem.startswith(f"{name}: position 1 was ")
