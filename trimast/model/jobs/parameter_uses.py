"""Checks the `{NAME}` in a submitted command, and keeps shells from interpreting the values.

A value with characters that a shell knows never becomes a part of shell code. The code refers to a
variable instead. So a mistake about the quotes around a placeholder cannot run a value.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from posixpath import basename
from shlex import quote
from typing import Final

from msgspec.structs import replace

from trimast.model.command import CommandInfo
from trimast.model.strings import correct_typo

_PREFIX: Final = "TRIMAST_PARAMETER_"
"""The code does not use the parameter's own variable, to which it might assign."""
_SHELLS: Final = ("sh", "ash", "bash", "dash", "ksh", "zsh")
_OTHER_SHELLS: Final = ("csh", "tcsh", "fish", "ssh", "su")
"""Programs that run their arguments in another syntax, or without the variables of the task."""
_CODE_OPTION: Final = re.compile("-[a-zA-Z]{0,9}c[a-zA-Z]{0,9}")
_NAMED: Final = re.compile(r"(?<![$\{])\{(\w{1,64})\}")
_TOKEN: Final = re.compile(r"(?s)\{\{\w{1,64}\}\}|\$?\{\w{1,64}\}|\$?\(\(|\$[({'\[]|<<|\[\[|\w+|.")
_UNPREDICTABLE: Final = {"`", "<<", "((", "$((", "[[", "$[", "$'", "case", "eval", "let", "trap"}
"""After these tokens, quotes have other rules, or words are evaluated twice."""
_NESTED_SHELL: Final = re.compile(
    rf"(?<![\w.-])(({'|'.join(_SHELLS)})( -|$)|({'|'.join(_OTHER_SHELLS)}) )", re.MULTILINE
)
_CLOSERS: Final = {"'": "'", '"': '"', "(": ")", "$(": ")", "${": "}", "#": "\n"}
_REFERENCES: Final = {'"': "${%s?}", "'": "'\"${%s?}\"'"}
"""How to refer to a variable inside each kind of quotes. `?` makes a missing variable an error."""
_TYPOS_EXAMINED_MAX: Final = 20


def check_spelling(texts: Iterable[str], names: Collection[str]) -> None:
    """Raise ValueError for braces that were probably meant as a parameter, but name none."""
    text = " ".join(texts)
    by_lower_case = {name.lower(): name for name in names}
    # The braces of an f-string or of awk hold a word that the code also uses outside of braces.
    words = set(re.findall(r"(?<![\w{-])\w+", text))
    unknown = (word for word in _NAMED.findall(text) if word not in names and word not in words)
    for word in islice(unknown, _TYPOS_EXAMINED_MAX):
        if nearest := correct_typo(word, by_lower_case):
            raise ValueError(
                f"grid: {{{word}}} is not a parameter; did you mean {{{by_lower_case[nearest]}}}?"
                " If not, rename the parameter"
            )
        if f"--{word} {{{word}}}" in text or f"{word}={{{word}}}" in text:
            raise ValueError(f"grid: {{{word}}} is not a parameter; add --grid {word}=VALUES")


def protect_values(command: CommandInfo, values: Mapping[str, Sequence[str]]) -> CommandInfo:
    """Return a command into which these values of its parameters can be substituted as they are.

    Raises:
        ValueError: A placeholder is in a place where a shell might interpret a value.
    """
    special = [name for name in values if any(quote(value) != value for value in values[name])]
    if not special:
        return command
    arguments = list(command.arguments)
    for position in _find_shell_code(command.arguments):
        arguments[position] = _refer_to_variables(arguments[position], special)
    if basename(command.value) in _OTHER_SHELLS:
        for name in _NAMED.findall(" ".join(arguments)):
            if name in special:
                raise _refuse(name)
    code = _refer_to_variables(command.value, special) if command.shell else command.value
    text = " ".join((code, *arguments))
    variables = [(_PREFIX + name, f"{{{name}}}") for name in special if _PREFIX + name in text]
    environment = (*command.environment, *variables)
    return replace(command, value=code, arguments=tuple(arguments), environment=environment)


def _find_shell_code(arguments: Sequence[str]) -> Iterator[int]:
    """Yield the position of the code of each `sh -c`, which may follow a wrapper such as `env`."""
    is_in_options = False
    takes_code = False
    for position, word in enumerate(arguments):
        if is_in_options and word.startswith(("-", "+")):
            takes_code |= bool(_CODE_OPTION.fullmatch(word))
        elif is_in_options and re.fullmatch("[-+][a-z]{0,9}[oO]", arguments[position - 1]):
            continue  # This is the value of an option, as in `-o pipefail`.
        else:
            if takes_code:
                yield position
            takes_code = False
            is_in_options = basename(word) in _SHELLS


def _refer_to_variables(code: str, names: Collection[str]) -> str:
    """Return shell code in which the placeholders of these names expand a variable to one word."""
    placeholders = {f"{{{name}}}": name for name in names}
    is_predictable = not _NESTED_SHELL.search(code)
    contexts = [""]
    is_escaped = False
    parts = ["\n"]
    for token in _TOKEN.findall(code):
        context = contexts[-1]
        if name := placeholders.get(token):
            if is_escaped or not is_predictable or "${" in contexts:
                raise _refuse(name)
            parts.append(_REFERENCES.get(context, '"${%s?}"') % (_PREFIX + name))
            continue
        if is_escaped:
            is_escaped = False
        elif token == _CLOSERS.get(context) or (context, token) == ("'", "$'"):
            contexts.pop()
        elif context not in ("'", "#"):
            is_escaped = token == "\\"
            is_predictable &= token not in _UNPREDICTABLE
            if _opens_context(token, context, previous=parts[-1]):
                contexts.append(token)
        parts.append(token)
    return "".join(parts[1:])


def _opens_context(token: str, context: str, previous: str) -> bool:
    if context == '"':
        return token in ("$(", "${")
    if token == "#":
        return previous.isspace() or previous in (";", "&", "|", "(")
    return token in _CLOSERS


def _refuse(name: str) -> ValueError:
    return ValueError(
        f"command: a value of {{{name}}} is empty or has characters that a shell might interpret"
        f' in this place; use the variable "${name}" instead'
    )
