"""The real clock and random numbers for the agent's core."""

import random
import secrets
from typing import Final

from trimast.edge import clock

_FIXED_BITS: Final = 0xF << 76 | 0x3 << 62
_VERSION_4: Final = 0x4 << 76 | 0x2 << 62


class RealStamps:
    def report_uuid(self) -> bytes:
        """Return a version 4 UUID (RFC 9562), without the system call that `uuid.uuid4` makes."""
        return (random.getrandbits(128) & ~_FIXED_BITS | _VERSION_4).to_bytes(16)

    def token(self) -> str:
        return secrets.token_urlsafe(32)

    def wall_ms(self) -> int:
        return clock.wall_ms()
