"""Writes the addresses of instances as DNS records."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from struct import Struct
from typing import Any, Final

from dns.name import Name
from dns.rdataclass import IN
from dns.rdatatype import AAAA, SRV, A, RdataType
from dns.rrset import RRset

TTL_S: Final = 2
BYTES_MAX: Final = 65_000
"""The largest message has 65,535 bytes. The rest is for header, question and EDNS."""

_FIXED: Final = Struct("!HHIH")
_SERVICE: Final = Struct("!HHH")
_KINDS: Final = {4: A, 16: AAAA}
_QUESTION_NAME: Final = b"\xc0\x0c"
"""A compression pointer to the name in the question section, which follows the header."""


class Records(RRset):
    """Pre-encoded records. dnspython takes 0.1 ms per record, and a service may have thousands."""

    def __init__(self, name: Name, kind: RdataType, records: Sequence[bytes]) -> None:
        super().__init__(name, IN, kind)
        self._records = records

    def to_wire(  # type: ignore[override]  # As in RRset itself.
        self, file: Any, *_more: Any, **_options: Any
    ) -> int:
        file.write(b"".join(self._records))
        return len(self._records)


@dataclass(slots=True)
class Selection:
    """The records that fit into a response.

    Attributes:
        answers_max: The maximum number of records in the answer section.
    """

    answers_max: int
    answers: list[bytes] = field(default_factory=list)
    additional: list[bytes] = field(default_factory=list)
    size: int = 0

    def take(self, answers: Sequence[bytes], additional: Sequence[bytes]) -> bool:
        """Add the records if they fit, and return whether they did."""
        size = self.size + sum(map(len, answers)) + sum(map(len, additional))
        if size > BYTES_MAX or len(self.answers) + len(answers) > self.answers_max:
            return False
        self.answers += answers
        self.additional += additional
        self.size = size
        return True


def addresses(
    packed: Sequence[bytes], kind: RdataType, owner: bytes = _QUESTION_NAME
) -> list[bytes]:
    """Return A or AAAA records.

    Args:
        packed: IPv4 and IPv6 addresses. Those that do not match `kind` are skipped.
        owner: The name in wire format.
    """
    return [_record(owner, kind, each) for each in packed if _KINDS[len(each)] is kind]


def service(port: int, target: bytes) -> bytes:
    """Return an SRV record. All instances have the same priority and weight."""
    return _record(_QUESTION_NAME, SRV, _SERVICE.pack(0, 1, port) + target)


def labels(*texts: str) -> bytes:
    """Encode labels in wire format. The last label of a fully qualified name is empty."""
    return b"".join(bytes((len(text),)) + text.encode() for text in texts)


def _record(owner: bytes, kind: RdataType, data: bytes) -> bytes:
    return owner + _FIXED.pack(kind, IN, TTL_S, len(data)) + data
