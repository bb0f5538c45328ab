"""A command line option that sets a field of a job."""

import os
from typing import Any, Literal, NamedTuple

import click


class JobOption(NamedTuple):
    """A row of the generated `JOB_OPTIONS`.

    Attributes:
        parent: The mapping that contains the field, such as "cron"; "" at the top level.
        bounds: Minimum and maximum of an integer or a number.
    """

    flag: str
    field: str
    help: str
    parent: str = ""
    kind: Literal[
        "string", "integer", "number", "integer or string", "flag", "choice", "list", "mapping"
    ] = "string"
    metavar: str = ""
    bounds: tuple[Any, Any] = (None, None)
    choices: tuple[str, ...] = ()

    @property
    def parameter(self) -> str:
        """The name under which click passes the value."""
        if self.parent:
            return f"{self.parent}_{self.field}"
        return self.field

    def to_click(self) -> click.Option:
        settings: dict[str, Any] = {"help": self.help, "metavar": self.metavar or None}
        match self.kind:
            case "integer":
                settings |= {"type": click.IntRange(*self.bounds), "metavar": "N"}
            case "number":
                settings |= {"type": click.FloatRange(*self.bounds), "metavar": "N"}
            case "flag":
                settings |= {"is_flag": True, "default": None}
            case "choice":
                settings["type"] = click.Choice(self.choices)
            case "list":
                item_types = {"PATH": click.Path(exists=True), "N": int}
                settings |= {"type": item_types.get(self.metavar, str), "multiple": True}
            case "mapping":
                settings |= {"type": click.UNPROCESSED, "multiple": True}
                if self.field == "env":
                    settings["help"] += " NAME alone takes the value from your environment."
            case "string" | "integer or string":
                pass
        return click.Option([self.flag, self.parameter], **settings)

    def to_field_value(self, value: Any) -> Any:
        """Convert the value that click has parsed to that of the field."""
        match self.kind:
            case "list":
                return list(value)
            case "mapping":
                pairs = list(map(self._parse_pair, value))
                if self.field == "grid" and len(dict(pairs)) < len(pairs):
                    message = "a name is given twice; list its values once, as in rate=0.1,0.01"
                    raise click.BadParameter(message, param_hint=self.flag)
                return dict(pairs)
            case "integer or string" if value.isascii() and value.isdecimal():
                return int(value)
            case _:
                return value

    def _parse_pair(self, text: str) -> tuple[str, str]:
        name, equals, value = text.partition("=")
        if not name or not (equals or self.field == "env"):
            message = f"{text!r} should look like NAME=VALUE"
            if self.field == "grid":
                message += ",VALUE; for a CSV file, use --each-row FILE"
            raise click.BadParameter(message, param_hint=self.flag)
        if equals:
            return name, value
        if name not in os.environ:
            message = f"{name} is not set in your environment"
            if not name.isidentifier():
                # In Slurm, -e names the file for stderr. Here it is short for --env.
                message += "; to write stderr to a file, use --error"
            raise click.BadParameter(message, param_hint=self.flag)
        return name, os.environ[name]
