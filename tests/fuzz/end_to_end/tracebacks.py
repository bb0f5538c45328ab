"""Finds exceptions in the logs of a cluster."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

_INDENTED: Final = "    | "
_PLACE: Final = re.compile(
    r'File "(?:.*/)?((?:agent|master|replication|trimast)/[^"]+)", line (\d+), in (\S+)'
)


@dataclass(frozen=True, slots=True)
class Traceback:
    """An exception in a log.

    Attributes:
        place: innermost line of our own code.
        text: from the log of one process.
    """

    place: str
    text: str


class Logs:
    """Reads the log files of a directory, each part once."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._positions: dict[Path, int] = {}

    def new_tracebacks(self) -> list[Traceback]:
        paths = sorted(self._directory.glob("*.log"))
        return [found for path in paths for found in tracebacks_in(self._new_text(path), path.stem)]

    def _new_text(self, path: Path) -> str:
        with path.open("rb") as file:
            file.seek(self._positions.get(path, 0))
            data = file.read()
            self._positions[path] = file.tell()
        return data.decode("utf-8", "replace")


def tracebacks_in(log: str, process: str) -> Iterator[Traceback]:
    event, lines = "", list[str]()
    for line in [*log.splitlines(), ""]:
        if line.startswith(_INDENTED):
            lines.append(line.removeprefix(_INDENTED))
            continue
        if lines:
            yield Traceback(_place_in(lines), "\n".join([f"{process}: {event}", *lines]))
        event, lines = line, []


def _last_error(lines: list[str]) -> str:
    return next((line for line in reversed(lines) if line and line[0] != " "), "")


def _place_in(lines: list[str]) -> str:
    places = [found for line in lines if (found := _PLACE.search(line))]
    if not places:
        return _last_error(lines)
    path, line, function = places[-1].groups()
    return f"{path}:{line} in {function}"
