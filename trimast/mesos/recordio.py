"""RecordIO, the framing of Mesos event streams: length in decimal, line feed, data."""

from typing import Final

RECORD_BYTES_MAX: Final = 64 * 1024 * 1024
_DIGITS_MAX: Final = 20


class BadRecord(Exception):
    """Invalid framing. Later records cannot be found, so the stream is unusable."""


def to_record(data: bytes) -> bytes:
    return b"%d\n%b" % (len(data), data)


class RecordReader:
    """Splits a stream into records.

    Args:
        bytes_max: Longer records are refused.
    """

    def __init__(self, *, bytes_max: int = RECORD_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._rest = bytearray()
        self._length: int | None = None

    @property
    def is_between_records(self) -> bool:
        """Whether the stream may end here."""
        return not self._rest and self._length is None

    def feed(self, data: bytes) -> list[bytes]:
        """Return the records that are now complete.

        After a BadRecord error, the reader is unusable.
        """
        self._rest += data
        records: list[bytes] = []
        begin = 0
        while True:
            if self._length is None:
                begin = self._read_length(begin)
            if self._length is None or len(self._rest) - begin < self._length:
                break
            records.append(bytes(self._rest[begin : begin + self._length]))
            begin += self._length
            self._length = None
        del self._rest[:begin]
        return records

    def _read_length(self, begin: int) -> int:
        """Return the start of the record if its length prefix is complete."""
        end = self._rest.find(b"\n", begin, begin + _DIGITS_MAX + 1)
        if end < 0:
            digits = bytes(self._rest[begin : begin + _DIGITS_MAX + 1])
        else:
            digits = bytes(self._rest[begin:end])
        is_open = end < 0 and len(digits) <= _DIGITS_MAX
        if is_open and (not digits or digits.isdigit()):
            return begin
        if is_open or end < 0 or not digits.isdigit():
            raise BadRecord(f"expected the length of a record, not {digits!r}")
        length = int(digits)
        if length > self._bytes_max:
            raise BadRecord(
                f"a record of {length} bytes is longer than the limit of {self._bytes_max}"
            )
        self._length = length
        return end + 1
