"""Attributes of an agent's machine, such as `rack:r1;generation:3`."""

from collections.abc import Iterable

from trimast.model.value import Value


class Attribute(Value):
    name: str
    text: str

    def __str__(self) -> str:
        return f"{self.name}:{self.text}"


def text_of(attributes: Iterable[Attribute]) -> str:
    return ";".join(map(str, attributes))


def attributes_from_text(text: str) -> tuple[Attribute, ...]:
    """Read `name:text;name:text`.

    Raises:
        ValueError: names the part that cannot be read.
    """
    attributes: list[Attribute] = []
    for part in filter(None, (p.strip() for p in text.split(";"))):
        name, colon, value = (piece.strip() for piece in part.partition(":"))
        if not (colon and name and value):
            raise ValueError(f"attribute {part!r} should look like rack:r1")
        attributes.append(Attribute(name, value))
    return tuple(attributes)
