"""A command to execute: program, arguments, environment and user."""

from trimast.model.uri import Uri
from trimast.model.value import Value


class CommandInfo(Value):
    """A command to execute.

    Attributes:
        value: a shell line if `shell`, else the program; its arguments then are `arguments`,
            the first of which is the name the program sees as its own.
        environment: names and values; added to the variables that every task gets.
        user: runs the command; "" is the framework's user.
        uris: fetched into the sandbox before the command starts.
    """

    value: str
    shell: bool = True
    arguments: tuple[str, ...] = ()
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    uris: tuple[Uri, ...] = ()
