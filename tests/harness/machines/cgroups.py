"""The cgroups that hold the processes of the test bed, on a host with or without cgroups v1."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.harness.conditions import eventually

_MOUNT: Final = Path("/sys/fs/cgroup")


def hierarchies() -> list[Path]:
    """Return the hierarchies in which systemd creates cgroups. The first is that of v2."""
    if (_MOUNT / "cgroup.procs").exists():
        return [_MOUNT]
    return [_MOUNT / "unified", _MOUNT / "systemd"]


class Cgroup:
    """A cgroup with the same name in each hierarchy."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._directories = [hierarchy / name for hierarchy in hierarchies()]
        self.path = self._directories[0]

    def child(self, name: str) -> Cgroup:
        return Cgroup(f"{self.name}/{name}")

    def create(self) -> None:
        for directory in self._directories:
            directory.mkdir()

    def command_prefix(self) -> list[str]:
        """Return the arguments that run a command in this cgroup."""
        moves = [f"echo 0 > {directory}/cgroup.procs" for directory in self._directories]
        return ["sh", "-ec", "; ".join([*moves, 'exec "$@"']), "sh"]

    def freeze(self) -> None:
        (self.path / "cgroup.freeze").write_text("1")
        self._wait_for("frozen 1")

    def destroy(self) -> None:
        """Kill all processes, and remove the cgroup with its descendants, if it exists."""
        with suppress(FileNotFoundError):
            (self.path / "cgroup.kill").write_text("1")
            self._wait_for("populated 0")
        for directory in self._directories:
            for descendant in sorted(directory.glob("**/"), reverse=True):
                descendant.rmdir()

    def _wait_for(self, event: str) -> None:
        events = self.path / "cgroup.events"
        assert eventually(lambda: event in events.read_text()), f"{events} lacks {event!r}"
