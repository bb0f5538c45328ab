"""The valid values of a setting, as annotations of its type."""

import typing

from msgspec import Meta, ValidationError, convert


class OneOf:
    """The valid values of a setting."""

    def __init__(self, *choices: str) -> None:
        self._choices = choices

    def check(self, name: str, value: str) -> None:
        if value in self._choices:
            return
        if len(self._choices) == 2:
            expected = " or ".join(self._choices)
        else:
            expected = "one of " + ", ".join(self._choices)
        raise ValueError(f"{name} must be {expected}, not {value!r}")


def check_bounds(config: object) -> None:
    """Raise ValueError if a field violates the `Meta(ge=, le=)` or the `OneOf` in its type."""
    for name, hint in typing.get_type_hints(type(config), include_extras=True).items():
        value = getattr(config, name)
        if value is None:
            continue
        for mark in typing.get_args(hint):
            if isinstance(mark, OneOf):
                mark.check(name, value)
            elif isinstance(mark, Meta):
                check_range(name, value, mark)


def check_range(name: str, value: float, bounds: Meta) -> None:
    try:
        convert(value, typing.Annotated[float, bounds])
    except ValidationError:
        expected = f"at least {bounds.ge}"
        if bounds.le is not None:
            expected = f"between {bounds.ge} and {bounds.le}"
        raise ValueError(f"{name} must be {expected}, not {value}") from None
