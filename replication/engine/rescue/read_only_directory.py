"""A view of a directory that keeps all changes in memory."""

from replication.engine.disk.files import Directory


class FileInMemory:
    """An `AppendOnlyFile` of a `ReadOnlyDirectory`."""

    def __init__(self, data: bytearray) -> None:
        self._data = data

    def append(self, data: bytes) -> None:
        self._data += data

    def sync(self) -> None:
        """Do nothing, since the file is in memory."""

    def finish(self) -> None:
        """Do nothing, since the file is in memory."""

    def close(self) -> None:
        """Do nothing, since the file is in memory."""


class ReadOnlyDirectory:
    """A `Directory` that reads from an underlying directory and never writes to it.

    It lists the files that existed when it was created. Reading a file that was removed since
    raises `OSError`.
    """

    def __init__(self, base: Directory) -> None:
        self._base = base
        self._unchanged = set(base.names())
        self._changed: dict[str, bytearray] = {}

    def names(self) -> list[str]:
        return sorted(self._unchanged | self._changed.keys())

    def read(self, name: str) -> bytes:
        changed = self._changed.get(name)
        return self._read_base(name) if changed is None else bytes(changed)

    def read_part(self, name: str, start: int, size_bytes: int) -> bytes:
        changed = self._changed.get(name)
        if changed is not None:
            return bytes(changed[start : start + size_bytes])
        self._check(name)
        return self._base.read_part(name, start, size_bytes)

    def create(self, name: str, *, preallocate: bool = False) -> FileInMemory:
        if name in self._unchanged or name in self._changed:
            raise FileExistsError(f"{name} already exists")
        self._changed[name] = bytearray()
        return FileInMemory(self._changed[name])

    def open(self, name: str, size_bytes: int, *, preallocate: bool = False) -> FileInMemory:
        data = self._changed.setdefault(name, bytearray(self.read(name)))
        self._unchanged.discard(name)
        del data[size_bytes:]
        return FileInMemory(data)

    def rename(self, old_name: str, new_name: str) -> None:
        data = bytearray(self.read(old_name))
        self.remove(old_name)
        self._unchanged.discard(new_name)
        self._changed[new_name] = data

    def remove(self, name: str) -> None:
        if name not in self._unchanged and name not in self._changed:
            raise FileNotFoundError(f"there is no {name}")
        self._unchanged.discard(name)
        self._changed.pop(name, None)

    def overwrite(self, name: str, data: bytes) -> None:
        is_there = name in self._unchanged or name in self._changed
        before = self.read(name) if is_there else b""
        self._unchanged.discard(name)
        self._changed[name] = bytearray(data + before[len(data) :])

    def sync(self) -> None:
        """Do nothing, since all changes are in memory."""

    def _read_base(self, name: str) -> bytes:
        self._check(name)
        return self._base.read(name)

    def _check(self, name: str) -> None:
        if name not in self._unchanged:
            raise FileNotFoundError(f"there is no {name}")
