"""The valid values of a setting, as annotations of its type."""

import typing

from msgspec import Struct


class AtLeast(Struct, frozen=True):
    """The lowest valid value of a setting, as in `retries: Annotated[int, AtLeast(0)]`."""

    minimum: int

    def check(self, name: str, value: float) -> None:
        if value < self.minimum:
            raise ValueError(f"{name} must be at least {self.minimum}, not {value}")


class Between(Struct, frozen=True):
    """The lowest and the highest valid value of a setting."""

    minimum: int
    maximum: int

    def check(self, name: str, value: float) -> None:
        if not self.minimum <= value <= self.maximum:
            raise ValueError(
                f"{name} must be between {self.minimum} and {self.maximum}, not {value}"
            )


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
    """Raise ValueError if a field violates the `AtLeast`, `Between` or `OneOf` in its type."""
    for name, hint in typing.get_type_hints(type(config), include_extras=True).items():
        value = getattr(config, name)
        if value is not None and typing.get_origin(hint) is typing.Annotated:
            _, *bounds = typing.get_args(hint)
            for bound in bounds:
                bound.check(name, value)
