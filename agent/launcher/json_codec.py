"""Encodes the values that an agent and its launcher store or exchange, with msgspec.

The format is JSON, because journal frames must not contain zero bytes, and because JSON does not
limit integers to 64 bits.

Python represents a file name that is not UTF-8 as a string with lone surrogates, which msgspec
refuses. Such strings also reach error messages and environments, so the rare values that contain
one take a slower path through the standard library.
"""

import json
from typing import Any, Final

import msgspec

_ENCODER: Final = msgspec.json.Encoder(order="deterministic")


class DecodeError(ValueError):
    """The bytes do not describe a value of the expected type."""


def encode(value: object) -> bytes:
    try:
        return _ENCODER.encode(value)
    except UnicodeEncodeError:
        builtins = msgspec.to_builtins(value, order="deterministic")
        return json.dumps(builtins, separators=(",", ":")).encode("ascii")


class Decoder[T]:
    """Decodes and validates values of one type, which may be a union of tagged structs."""

    def __init__(self, value_type: Any) -> None:
        self._type = value_type
        self._decoder: msgspec.json.Decoder[T] = msgspec.json.Decoder(value_type)

    def decode(self, data: bytes) -> T:
        """Return the value, or raise DecodeError."""
        try:
            try:
                return self._decoder.decode(data)
            except msgspec.DecodeError:
                if b"\\ud" not in data:
                    raise
                value: T = msgspec.convert(json.loads(data), self._type)
                return value
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise DecodeError(f"cannot decode {data[:200]!r}: {error}") from error
