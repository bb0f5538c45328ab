"""Checks the placeholders in a submitted command, and keeps shells from interpreting the values.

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
from trimast.model.jobs.braces import count_placeholders
from trimast.model.strings import correct_typo

_PREFIX: Final = "TRIMAST_PARAMETER_"
"""The code does not use the parameter's own variable, to which it might assign."""
_ITEM: Final = "TRIMAST_ITEM"
_SHELLS: Final = ("sh", "ash", "bash", "dash", "ksh", "zsh")
_OTHER_SHELLS: Final = ("csh", "tcsh", "fish", "ssh", "su")
"""Programs that run their arguments in another syntax, or without the variables of the task."""
_WRAPPERS: Final = ("env", "nice", "nohup", "sshpass", "sudo", "time", "timeout")
_CODE_OPTION: Final = re.compile("-[a-zA-Z]{0,9}c[a-zA-Z]{0,9}")
_NAMED: Final = re.compile(r"(?<![$\{])\{(\w{1,64})\}")
_TOKEN: Final = re.compile(
    r"(?s)\{\{\w{0,64}\}\}|\$?\{\w{0,64}\}|\$?\(\(|\$[({'\[]|<<|\[\[|&&|\w+|."
)
_EVALUATORS: Final = ("eval", "let", "trap")
"""These commands evaluate their words a second time."""
_UNPREDICTABLE: Final = ("<<", "[[", "$[", "$'", "case", *_EVALUATORS)
"""After these tokens, quotes have other rules, or words are evaluated twice."""
_COMPLEX_TEST: Final = re.compile(r"=~|\s-(eq|ne|lt|le|gt|ge|v)\s")
"""Only with these operators, `[[` evaluates its words or has other rules for quotes."""
_ARGUMENT_POSITION: Final = re.compile(
    r"[;&|(\n] *+(?!(if|then|elif|else|while|until|do|time|command|builtin) )"
    r"""[a-zA-Z_./][\w./-]*+ [^;&|()\n`"']*+\Z"""
)
"""Code that ends among the arguments of a program, where `eval` is an ordinary word."""
_UNSAFE_CONTEXTS: Final = frozenset(("${", "((", *_EVALUATORS))
_HARMLESS_OPTION: Final = (
    r"[-+][aefhlnuvxEC]{0,9}[oO] \w{1,20}|[-+][aefhlnuvxEC]{1,9}|--[a-z]{1,12}"
)
"""An option with which a shell still runs a script, and takes no code from its arguments."""
_NESTED_SHELL: Final = re.compile(
    rf"(?<![\w.-])(({'|'.join(_SHELLS)})(?!(?: (?:{_HARMLESS_OPTION})){{1,9}} [\w./])( -|$)"
    rf"|({'|'.join(_OTHER_SHELLS)}) )",
    re.MULTILINE,
)
_CLOSERS: Final = {
    **{quotation: (quotation,) for quotation in ("'", '"', "`")},
    **dict.fromkeys(("(", "$(", "(("), (")",)),
    **dict.fromkeys(_EVALUATORS, (";", "\n", "&&")),
    "${": ("}",),
    "#": ("\n",),
}
_REFERENCES: Final = {'"': "${%s?}", "'": "'\"${%s?}\"'"}
"""How to refer to a variable inside each kind of quotes. `?` makes a missing variable an error."""
_TYPOS_EXAMINED_MAX: Final = 20
_WORD: Final = re.compile(r"(?<![\w{-])\w+")
_FORMAT_STRING: Final = re.compile(r"""\b(f|fr|rf)["']|\.format\(""")
_COLUMN: Final = re.compile(r"(\\[A-Za-z]{2,20}|->|[$%@^{])?\{([A-Za-z]\w{0,63})\}")
"""A word in braces. With the prefix, it is syntax of TeX, Perl, a shell, curl or Git."""
_BRACE_PROGRAM: Final = re.compile(r"\b([gmn]?awk|[jy]q)\b")
_PROGRAM_CHARS_MAX: Final = 200


def check_spelling(texts: Iterable[str], names: Collection[str]) -> None:
    """Raise ValueError for braces that were probably meant as a parameter, but name none."""
    text = " ".join(texts)
    by_lower_case = {name.lower(): name for name in names}
    # The braces of an f-string or of awk hold a word that the code also uses outside of braces.
    words = set(_WORD.findall(text))
    unknown = (word for word in _NAMED.findall(text) if word not in names and word not in words)
    for word in islice(unknown, _TYPOS_EXAMINED_MAX):
        if nearest := correct_typo(word, by_lower_case):
            raise ValueError(
                f"grid: {{{word}}} is not a parameter; did you mean {{{by_lower_case[nearest]}}}?"
                f" {_advise_escape(word)}"
            )
        if f"--{word} {{{word}}}" in text or f"{word}={{{word}}}" in text:
            raise ValueError(
                f"grid: {{{word}}} is not a parameter; add --grid {word}=VALUES."
                f" {_advise_escape(word)}"
            )


def _advise_escape(word: str) -> str:
    return f"To pass {{{word}}} as it is, add --grid '{word}={{{word}}}'"


def check_columns(texts: Iterable[str], names: Collection[str]) -> None:
    """Raise ValueError for a word in braces that the rows of `items` should have as a column."""
    text = "\n".join(texts)
    # The braces of an f-string hold a word that the code also uses outside of braces.
    words = set(_WORD.findall(text)) if _FORMAT_STRING.search(text) else set()
    for found in _COLUMN.finditer(text):
        prefix, word = found.groups()
        if prefix or word in names or word in words:
            continue
        # The program of awk or jq is the first argument with braces, and may be just `{print}`.
        before = text[max(0, found.start() - _PROGRAM_CHARS_MAX) : found.start()]
        if not _BRACE_PROGRAM.search(before.rpartition("}\n")[2]):
            raise ValueError(
                f"items: {word} is not a column; the columns are {', '.join(names)}."
                f" {_advise_escape(word)}"
            )


def protect_values(command: CommandInfo, values: Mapping[str, Sequence[str]]) -> CommandInfo:
    """Return a command into which these values of its parameters can be substituted as they are.

    Args:
        values: The values by the name of their parameter. Plain items have the name "".

    Raises:
        ValueError: A placeholder is in a place where a shell might interpret a value.
    """
    special = [name for name in values if any(quote(value) != value for value in values[name])]
    if not special:
        return command
    arguments = list(command.arguments)
    for position in _find_shell_code(command.arguments):
        arguments[position] = _refer_to_variables(arguments[position], special)
    programs = arguments if basename(command.value) in _WRAPPERS else [command.value]
    if any(basename(program) in _OTHER_SHELLS for program in programs):
        for name in special:
            if count_placeholders(" ".join(arguments), [name]):
                raise _refuse(name)
    code = command.value
    if command.shell:
        code = _refer_to_variables(code, special, quotes_item=True)
    text = " ".join((code, *arguments))
    used = [name for name in special if name and _PREFIX + name in text]
    variables = [(_PREFIX + name, f"{{{name}}}") for name in used]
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


def _refer_to_variables(code: str, names: Collection[str], *, quotes_item: bool = False) -> str:
    """Return shell code in which the placeholders of these names expand a variable to one word.

    Args:
        quotes_item: `substitute_item` will quote the item, which is enough outside of any quotes.
    """
    if code.strip() == "{}":
        return code  # The items are commands.
    placeholders = {f"{{{name}}}": name for name in names}
    is_predictable = not _NESTED_SHELL.search(code)
    contexts = [""]
    is_escaped = False
    parts = ["\n"]
    has_complex_test = bool(_COMPLEX_TEST.search(code))
    for found in _TOKEN.finditer(code):
        token = found[0]
        context = contexts[-1]
        if token == "${}" and "" in names:
            raise _refuse("")
        if (name := placeholders.get(token)) is not None:
            if is_escaped or not is_predictable or not _UNSAFE_CONTEXTS.isdisjoint(contexts):
                raise _refuse(name)
            if name or context or not quotes_item:
                variable = _PREFIX + name if name else _ITEM
                token = _REFERENCES.get(context, '"${%s?}"') % variable
        elif is_escaped:
            is_escaped = False
        elif token in _CLOSERS.get(context, ()) or (context, token) == ("'", "$'"):
            contexts.pop()
        elif _is_ordinary_word(found) or (token == "[[" and not has_complex_test):
            pass
        elif context not in ("'", "#"):
            is_escaped = token == "\\"
            is_predictable &= _is_predictable(token, contexts)
            contexts += _open_contexts(token, context, previous=parts[-1])
        parts.append(token)
    return "".join(parts[1:])


def _is_ordinary_word(token: re.Match[str]) -> bool:
    """Return whether a token such as `eval` is no command, as in `eval.py` or `--mode eval`."""
    if token[0] not in _EVALUATORS:
        return False
    code = token.string
    if code.startswith((".", "/", "-", "="), token.end()):
        return True
    before = code[max(0, token.start() - _PROGRAM_CHARS_MAX) : token.start()]
    if len(before) == token.start():
        before = "\n" + before
    return bool(_ARGUMENT_POSITION.search(before))


def _is_predictable(token: str, contexts: Sequence[str]) -> bool:
    """Return whether the quotes after a token can still be tracked."""
    if token in ("\\", "`") and "`" in contexts:
        return False  # Backquotes remove one level of backslashes, and end even inside quotes.
    if contexts[-1] == '"':
        return token != "$["
    if token.isalpha() and not contexts[-1]:
        return True  # No parenthesis is open that a pattern of `case` could appear to close.
    return token not in _UNPREDICTABLE


def _open_contexts(token: str, context: str, previous: str) -> list[str]:
    if context == '"' and token not in ("$(", "${", "$((", "`"):
        return []
    if token in ("((", "$(("):
        return ["((", "("]
    if token == "#" and not (previous.isspace() or previous in (";", "&", "&&", "|", "(")):
        return []
    return [token] if token in _CLOSERS else []


def _refuse(name: str) -> ValueError:
    return ValueError(
        f"command: a value of {{{name}}} is empty or has characters that a shell might interpret"
        f' in this place; use the variable "${name or _ITEM}" instead'
    )
