"""Attributes of an agent's machine, such as `rack:r1;generation:3`."""

from collections.abc import Iterable

from trimast.model.value import Value


class Attribute(Value):
    name: str
    text: str

    def __str__(self) -> str:
        return f"{self.name}:{self.text}"


def format_attributes(attributes: Iterable[Attribute]) -> str:
    return ";".join(map(str, attributes))


def attributes_from_text(text: str) -> tuple[Attribute, ...]:
    """Parse attributes of the form `name:value;name:value`, or raise ValueError."""
    attributes: list[Attribute] = []
    for part in filter(None, (p.strip() for p in text.split(";"))):
        name, colon, value = (piece.strip() for piece in part.partition(":"))
        if not (colon and name and value):
            raise ValueError(f"attribute {part!r} should look like rack:r1")
        attributes.append(Attribute(name, value))
    return tuple(attributes)
