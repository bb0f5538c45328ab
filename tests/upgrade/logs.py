"""Finds warnings and errors in the logs of a cluster, and the build that wrote each."""

import re
from pathlib import Path
from typing import Final

_PROBLEM: Final = re.compile(r"Z (warning|error|critical) |^ +\| ")
_REACTION_TO_STOP: Final = re.compile(r"Z warning +(signal_received|link_lost|agent_disconnected) ")
"""The test stops each process, which that process and its peers have to report."""
_FIXED_AFTER_1_0: Final = re.compile(
    r"Z warning +(order_refused reason=stopping "
    r"|master_unusable .*CANCELLED"
    r"|user_refused .*the connection is closed)"
)
"""The stray warnings of release 1.0.0, which only the earlier build may log."""


class ClusterLogs:
    """A directory with a log for each process, to which both builds append."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._first_new_line: dict[str, int] = {}

    def mark_upgraded(self, member_id: str) -> None:
        """Attribute all further lines of this stopped process to the new build."""
        lines = _read_lines(self._directory / f"{member_id}.log")
        self._first_new_line.setdefault(member_id, len(lines))

    def find_problems(self) -> list[str]:
        problems = []
        for path in sorted(self._directory.iterdir()):
            lines = _read_lines(path)
            first_new_line = self._first_new_line.get(path.stem, len(lines))
            for number, line in enumerate(lines):
                if not _PROBLEM.search(line) or _REACTION_TO_STOP.search(line):
                    continue
                if number >= first_new_line:
                    problems.append(f"{path.name}, new build: {line}")
                elif not _FIXED_AFTER_1_0.search(line):
                    problems.append(f"{path.name}, earlier build: {line}")
        return problems


def _read_lines(path: Path) -> list[str]:
    return path.read_text(encoding="utf-8").splitlines()
