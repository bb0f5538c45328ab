"""Keeps commands away from masters of older versions, which do not know them.

A master that cannot read a command has another state than the others from then on. So the leader
proposes a new command only when every member has said that it knows it. Once one is committed, all
masters have to know its version, and the leader proposes the others without asking again.
"""

from collections.abc import Mapping
from typing import Final

from master.registry.command import Command

COMMAND_VERSION: Final = 11
"""The highest `since` of all commands. Each release that adds commands raises it by one."""


def why_not_proposed(command: Command, known_by: Mapping[str, int | None]) -> str | None:
    """Names a master that does not know the command; None if all do.

    Args:
        known_by: the newest command version of each master; None if it is unknown.
    """
    for master_id, version in known_by.items():
        if version is None:
            return (
                f"master {master_id} is away and may not know {command.SUBJECT}: start it, or "
                "remove it"
            )
        if version < command.since:
            return (
                f"master {master_id} runs a version that does not know {command.SUBJECT}: update "
                "it first"
            )
    return None
