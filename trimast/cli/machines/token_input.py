"""Reads join tokens without exposing them to other Unix users."""

import sys

import click

from trimast.cli.errors import InvalidUsage
from trimast.model.join_token import BadToken, JoinToken, parse_token
from trimast.process.text_files import read_file, read_first_line

STANDARD_INPUT = "-"

token_argument = click.argument("given", metavar="[-|FILE]", default=STANDARD_INPUT)
"""The argument may also be the token itself, but other Unix users can read command lines."""


def read_token(given: str) -> JoinToken:
    """Read the token that `token_argument` names, prompting for it on a terminal.

    Raises:
        InvalidUsage: The token is unreadable or malformed.
    """
    try:
        if "@" in given:
            text = given
        elif given != STANDARD_INPUT:
            text = read_file(given)
        elif sys.stdin.isatty():
            text = click.prompt("Token", hide_input=True, err=True)
        else:
            text = read_first_line(sys.stdin.buffer)
    except (OSError, ValueError) as error:
        raise InvalidUsage(f"cannot read a token from {given}: {error}") from error
    try:
        return parse_token(text)
    except BadToken as error:
        raise InvalidUsage(str(error)) from error


def format_token_command(token: object, command: str) -> str:
    """Return a shell command that keeps the token out of `ps`, since `echo` is a builtin."""
    return f"echo {token} | trimast {command} -"
