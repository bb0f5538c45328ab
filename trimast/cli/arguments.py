"""Rejects arguments that cannot be encoded in a request, before a command uses them."""

from typing import Any, Final

import click

NUMBER_MAX: Final = 10**9
"""The largest numeric argument. Larger numbers do not fit into all messages."""


def check_arguments(command: click.Command) -> None:
    """Make a command and its subcommands check the values of all options and arguments.

    Files on this machine may have names that are not UTF-8: their type is `click.Path`. Commands
    for tasks are `click.UNPROCESSED`, and `check_description` refuses them with a remedy.
    """
    for parameter in command.params:
        parameter.callback = parameter.callback or _check_value
    if isinstance(command, click.Group):
        for each in command.commands.values():
            check_arguments(each)


def _check_value(ctx: click.Context, parameter: click.Parameter, value: Any) -> Any:
    for each in value if isinstance(value, tuple) else (value,):
        if isinstance(each, int | float) and not abs(each) <= NUMBER_MAX:  # Also rejects NaN.
            raise click.BadParameter(f"{each} is not a number up to {NUMBER_MAX}", ctx, parameter)
        if parameter.type is click.STRING and each is not None and not each.isascii():
            from trimast.jobs.description import validate_utf8

            if fault := validate_utf8(each):
                raise click.BadParameter(fault, ctx, parameter)
    return value
