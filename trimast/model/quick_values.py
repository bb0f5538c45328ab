"""`dataclass` and `replace` for values of which a process creates thousands a second.

A frozen dataclass takes ten times as long to create as others, because each of its fields is set by
`object.__setattr__`. So these are frozen for the type checker only: it reads the functions of the
standard library.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dataclasses import dataclass, replace
else:
    import dataclasses
    from functools import cache
    from operator import attrgetter

    def dataclass(*, frozen=False, **options):
        return dataclasses.dataclass(unsafe_hash=frozen, **options)

    def replace(value, /, **changes):
        places, values_of = _fields_of(type(value))
        values = [*values_of(value)]
        try:
            for name in changes:
                values[places[name]] = changes[name]
        except KeyError as unknown:
            raise TypeError(f"{type(value).__name__} has no field {unknown}") from None
        return type(value)(*values)

    @cache
    def _fields_of(kind):
        places = {field.name: place for place, field in enumerate(dataclasses.fields(kind))}
        get = attrgetter(*places)
        return places, get if len(places) > 1 else lambda value: (get(value),)


__all__ = ["dataclass", "replace"]
