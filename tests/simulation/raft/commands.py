"""Snapshots of a state machine whose state is the list of all commands."""

from collections.abc import Callable, Iterator

from trimast.replication.storage import entry


class CapturedCommands:
    """The state of a state machine that is a list of all commands."""

    def __init__(self, commands: list[bytes]) -> None:
        self._commands = list(commands)

    def chunks(self) -> Iterator[bytes]:
        for start in range(0, len(self._commands), 10):
            yield entry.pack(self._commands[start : start + 10])


class RestoredCommands:
    def __init__(self, install: Callable[[list[bytes]], None]) -> None:
        self._commands: list[bytes] = []
        self._put_in_place = install

    def take(self, chunk: bytes) -> None:
        self._commands += entry.unpack(chunk)

    def install(self) -> None:
        self._put_in_place(self._commands)
