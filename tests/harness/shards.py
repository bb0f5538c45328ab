"""Divides the test files into shards, for `pytest --shard=2/10`."""

import re
import zlib
from dataclasses import dataclass
from typing import Self

import pytest


@dataclass(frozen=True, slots=True)
class Shard:
    """One of `count` disjoint sets of files. Numbers begin at 1."""

    number: int
    count: int

    @classmethod
    def parse(cls, text: str) -> Self:
        match = re.fullmatch(r"(\d+)/(\d+)", text)
        if match is None or not 1 <= int(match[1]) <= int(match[2]):
            raise pytest.UsageError(f"{text!r} is not a valid shard (examples: 1/10, 10/10)")
        return cls(int(match[1]), int(match[2]))

    def has_file(self, name: str) -> bool:
        # Only the name decides. If new files could move others, a file might be in none of the
        # shards that have run at different commits.
        return zlib.crc32(name.encode()) % self.count == self.number - 1
