"""Reads join tokens from where other users cannot see them."""

import sys
from pathlib import Path

import click

from trimast.cli.failing import InvalidUsage
from trimast.model.join_token import BadToken, JoinToken, token_from_text

STANDARD_INPUT = "-"

token_argument = click.argument("given", metavar="[-|FILE]", default=STANDARD_INPUT)
"""It may also be the token itself, but then it is on a command line that others can read."""


def read_token(given: str) -> JoinToken:
    """
    Args:
        given: as in `token_argument`. Without it, a terminal asks for the token.

    Raises:
        InvalidUsage
    """
    if "@" in given:
        text = given
    elif given != STANDARD_INPUT:
        try:
            text = Path(given).read_text(encoding="utf-8")
        except (OSError, ValueError) as error:
            raise InvalidUsage(f"{given} has no token: {error}") from error
    elif sys.stdin.isatty():
        text = click.prompt("Token", hide_input=True, err=True)
    else:
        text = sys.stdin.readline()
    try:
        return token_from_text(text)
    except BadToken as error:
        raise InvalidUsage(str(error)) from error


def safe_use(token: object, command: str) -> str:
    """A line for a shell that passes the token on unseen: `echo` is no process of its own."""
    return f"echo {token} | trimast {command} -"
