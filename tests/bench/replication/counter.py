"""A state machine that does almost nothing, so that only the log is measured."""

from collections.abc import Iterator


class CommandCounter:
    """Counts applied commands. Its snapshot is the count."""

    def __init__(self) -> None:
        self.count = 0

    def apply(self, index: int, command: bytes) -> object:
        self.count += 1
        return None

    def capture(self) -> CapturedCount:
        return CapturedCount(self.count)

    def restore(self, index: int) -> RestoredCount:
        return RestoredCount(self)


class CapturedCount:
    def __init__(self, count: int) -> None:
        self._count = count

    def chunks(self) -> Iterator[bytes]:
        yield str(self._count).encode()


class RestoredCount:
    def __init__(self, counting: CommandCounter) -> None:
        self._counting = counting
        self._digits = b""

    def take(self, chunk: bytes) -> None:
        self._digits += chunk

    def install(self) -> None:
        self._counting.count = int(self._digits)
