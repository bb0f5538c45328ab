"""The errors of the recovery commands: one line of text, and an exit code."""

from typing import Any

import click


class Failed(click.ClickException):
    """A command failed. The message has the reason and the remedy."""

    exit_code = 1

    def show(self, file: Any = None) -> None:
        click.echo(f"trimast: {self.format_message()}", file=file, err=True)


class InvalidUsage(Failed):
    exit_code = 2
