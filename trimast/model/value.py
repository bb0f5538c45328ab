"""The base class of immutable values."""

from typing import dataclass_transform

from msgspec import Struct, field


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
class Value(Struct, frozen=True, gc=False, array_like=True):
    """An immutable, hashable value. Use `msgspec.structs.replace` to make a changed copy.

    A value is serialized as an array, so the order of its fields is part of every format that
    stores it. Add a new field at the end, with a default.

    The garbage collector does not track values, so they must not be part of a reference cycle.
    """
