"""Selects the results of a range's members, as the sealer would have taken them from a sandbox."""

import os
import stat
from bisect import bisect_left
from collections.abc import Collection, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import msgpack

from trimast.agent.packs.format import Row, Summary
from trimast.agent.packs.reader import describe_row
from trimast.agent.sandbox.contents import (
    Contents,
    Sidecar,
    read_sidecar,
    replace_outputs,
    write_sidecar,
)
from trimast.agent.sandbox.output_files import ResultFile
from trimast.model.jobs.patterns import find_literal_prefix, matches_output
from trimast.model.jobs.placeholder_files import is_placeholder
from trimast.model.jobs.results import ResultPlan
from trimast.model.jobs.sandbox_paths import is_output_name
from trimast.output.protocol import STREAMS, FileQuery
from trimast.process.tree_walk import skip_error, walk_tree

_ALL: Final = FileQuery("*", has_directories=True)


class Member(NamedTuple):
    """The results of a member, with the streams first, and each directory after its contents."""

    number: int
    rows: list[tuple[Row, bytes]]
    summary: Summary

    @property
    def is_silent(self) -> bool:
        return len(self.rows) == len(STREAMS) and not any(data for _, data in self.rows)

    def list_files(self) -> list[ResultFile]:
        return [
            (describe_row(row, os.fsdecode(row.path), _ALL), (data,)) for row, data in self.rows
        ]


class Selector:
    """Applies the rule of one sandbox to each member. It blocks, and raises OSError.

    Args:
        plans: See `CutRange`.
    """

    def __init__(self, sandbox: Path, plans: Sequence[ResultPlan]) -> None:
        self._sandbox = sandbox
        self._plans = plans
        self._owner = os.lstat(sandbox)
        self._recorded = read_sidecar(sandbox, Sidecar.OUTPUTS, list[str]) or []
        self._has_environment = os.path.exists(f"{sandbox}{Sidecar.ENVIRONMENT}")

    def select(self, position: int, number: int, written: list[tuple[Row, bytes]]) -> Member:
        """Return the results among the files that the member at a position has written."""
        rule = Contents(self._find_outputs(position), has_environment=self._has_environment)
        rows: list[tuple[Row, bytes]] = []
        has_scratch = False
        for row, data in sorted(written, key=lambda pair: _position_of(pair[0])):
            path = os.fsdecode(row.path)
            if path in STREAMS or (rule.is_result_name(path) and not is_output_name(path)):
                rows.append((row, data))
            elif not stat.S_ISDIR(row.mode):
                has_scratch = True
        summary = Summary(
            uid=self._owner.st_uid,
            gid=self._owner.st_gid,
            has_scratch=has_scratch,
            outputs=tuple(rule.outputs),
            has_environment=self._has_environment,
        )
        return Member(number, rows, summary)

    def hand_over(self, position: int) -> None:
        """Let the sandbox have the `outputs` of the member that keeps it."""
        outputs = self._find_outputs(position)
        if outputs != self._recorded:
            write_sidecar(self._sandbox, Sidecar.OUTPUTS, msgpack.encode(outputs))

    def _find_outputs(self, position: int) -> list[str]:
        if not self._plans:
            return []
        return replace_outputs(self._recorded, self._plans[position].outputs)


def _position_of(row: Row) -> tuple[bool, list[bytes]]:
    return os.fsdecode(row.path) not in STREAMS, [*row.path.split(b"/"), b"\xff" * 256]


def has_input_among(sandbox: Path, outputs: Collection[str]) -> bool:
    """Return whether a file of input is a result, even if no member changes it. This blocks."""
    paths = sorted(
        entry.path
        for entry in walk_tree(sandbox, on_error=skip_error)
        if not (entry.is_directory or is_placeholder(entry.info) or is_output_name(entry.path))
    )

    def is_matched(pattern: str) -> bool:
        prefix = find_literal_prefix(pattern)
        later = (paths[index] for index in range(bisect_left(paths, prefix), len(paths)))
        candidates = takewhile(lambda path: path.startswith(prefix), later)
        return any(matches_output(path, pattern) for path in candidates)

    return any(map(is_matched, outputs))
