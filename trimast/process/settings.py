"""Builds a process's command line, environment variables and settings file from one dataclass."""

import ast
import dataclasses
import inspect
import types
import typing
from collections.abc import Callable, Mapping
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NoReturn

import click
import msgspec

from trimast.model.strings import correct_typo
from trimast.process.option_groups import GroupedCommand, OptionGroups
from trimast.process.service_account import MASTER_ACCOUNT, is_controlled_by_master_account
from trimast.process.text_files import load_toml, read_file

ENVIRONMENT_PREFIX: Final = "TRIMAST_"
LOG_LEVELS: Final = ("debug", "info", "warning", "error")
TABLES: Final = ("master", "agent")
"""Tables of the settings file. Each process reads its own, so that all can share one file."""


def derive_settings[ConfigT](
    settings_type: type[ConfigT], config: object, **computed: object
) -> ConfigT:
    """Return the settings of a core, filled from the fields of `config` with the same names.

    Args:
        computed: Values for fields that `config` lacks or has in another form.

    Raises:
        TypeError: A field has different types in the two classes, and is not in `computed`.
    """
    config_hints = typing.get_type_hints(type(config))
    values = dict(computed)
    for name, hint in inspect.get_annotations(settings_type).items():
        if name in computed or name not in config_hints:
            continue
        if hint != config_hints[name]:
            raise TypeError(f"{settings_type.__name__}.{name} has another type than the setting")
        values[name] = getattr(config, name)
    return settings_type(**values)


class StringList(click.ParamType[tuple[str, ...]]):
    """`a,b,c` on the command line, or a list of strings in a file."""

    name = "a,b,.."

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, ...]:
        parts = value.split(",") if isinstance(value, str) else value
        return tuple(filter(None, (part.strip() for part in parts)))


def settings_command[ConfigT](
    config_type: type[ConfigT],
    run: Callable[[ConfigT], None],
    *,
    name: str,
    about: str,
    option_groups: OptionGroups | None = None,
) -> GroupedCommand:
    """Return the command of a process. Flags override the environment, which overrides the file.

    A field `its_name` is set by `--its-name`, by `TRIMAST_ITS_NAME`, or by `its_name` in the table
    `[name]` (or above all tables) of the `--config` file. Invalid settings cause exit code 2.

    Args:
        config_type: A dataclass whose fields are of type int, float, bool, str, Path, `X | None` or
            tuple[str, ...], each followed by a docstring with its help text. A ValueError from
            `__post_init__` is shown to the user.
        name: The name of the process: "master" or "agent".
    """
    hints = typing.get_type_hints(config_type)
    options: list[click.Parameter] = [
        _option(field, hints[field.name], config_type)
        for field in dataclasses.fields(config_type)  # type: ignore[arg-type]
    ]
    config_file = click.Option(
        ["--config"],
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        envvar=f"{ENVIRONMENT_PREFIX}CONFIG",
        show_envvar=True,
        is_eager=True,
        expose_value=False,
        callback=lambda ctx, _option, path: _read_file(ctx, path, name, hints),
        help=f"A TOML file with these settings in the table [{name}], written with _ for -.",
    )

    def start(**values: Any) -> None:
        try:
            config = config_type(**values)
        except ValueError as error:
            raise click.UsageError(str(error)) from error
        run(config)

    return GroupedCommand(
        name,
        option_groups=option_groups or {},
        params=[config_file, *options],
        callback=start,
        help=about,
        context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    )


class _SettingOption(click.Option):
    """An option whose help text is read from the source only when it is shown."""

    config_type: type

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        self.help = describe_fields(self.config_type).get(str(self.name), "")
        return super().get_help_record(ctx)


def _option(field: dataclasses.Field[Any], hint: Any, config_type: type) -> click.Option:
    flag = "--" + field.name.replace("_", "-")
    default = field.default
    if field.default_factory is not dataclasses.MISSING:
        default = field.default_factory()
    is_required = default is dataclasses.MISSING
    # click treats None as a default, too.
    given: dict[str, Any] = {}
    if not is_required:
        given["default"] = default
    if hint is bool:
        flag = f"{flag}/--no-{flag[2:]}"
    option = _SettingOption(
        [flag, field.name],
        type=_click_type(hint),
        required=is_required,
        show_default=not is_required and default not in (None, "", ()),
        envvar=ENVIRONMENT_PREFIX + field.name.upper(),
        show_envvar=True,
        **given,
    )
    option.config_type = config_type
    return option


def _click_type(hint: Any) -> Any:
    hint = _without_none(hint)
    if typing.get_origin(hint) is tuple:
        return StringList()
    if hint is Path:
        return click.Path(path_type=Path)
    return hint


def _without_none(hint: Any) -> Any:
    if not isinstance(hint, types.UnionType):
        return hint
    [only] = (kind for kind in typing.get_args(hint) if kind is not types.NoneType)
    return only


def _read_file(ctx: click.Context, path: Path | None, name: str, hints: Mapping[str, Any]) -> None:
    if path is None:
        return
    if is_controlled_by_master_account(path):
        raise click.UsageError(
            f"--config: the account {MASTER_ACCOUNT} can change {path}, so root must not run with "
            "these settings; use trimast start, or run this command as that account"
        )
    try:
        document = load_toml(read_file(path))
    except (OSError, ValueError) as error:
        raise click.UsageError(f"{path} cannot be read: {error}") from error
    table = document.get(name, {})
    if not isinstance(table, dict):
        raise click.UsageError(f"{path}: {name} must be a table, [{name}]")
    shared = {key: value for key, value in document.items() if key not in TABLES}
    for where, values in ((f"{path}", shared), (f"{path}: [{name}]", table)):
        for key, value in values.items():
            if key not in hints:
                _refuse_unknown(where, key, hints)
            _check_type(where, key, value, _without_none(hints[key]))
    ctx.default_map = {**shared, **table}


def _refuse_unknown(where: str, key: str, hints: Mapping[str, Any]) -> NoReturn:
    close = correct_typo(key.replace("-", "_"), hints)
    if close:
        hint = f"did you mean {close}?"
    else:
        hint = f"valid settings: {', '.join(sorted(hints))}"
    raise click.UsageError(f"{where}: unknown setting {key!r}; {hint}")


_FORMS_IN_FILES: Final[Mapping[Any, tuple[Any, str]]] = {
    tuple: (str | list[str], 'a list of strings, or a string like "a,b"'),
    bool: (bool, "true or false"),
    int: (int, "an integer"),
    float: (float, "a number"),
}
"""The type that a file must have for each type of setting, with its description."""


def _check_type(where: str, key: str, value: Any, kind: Any) -> None:
    form, what = _FORMS_IN_FILES.get(typing.get_origin(kind) or kind, (str, "a quoted string"))
    try:
        msgspec.convert(value, form)
    except msgspec.ValidationError:
        raise click.UsageError(f"{where}: {key} must be {what}, not {value!r}") from None


@cache
def describe_fields(config_type: type[Any]) -> dict[str, str]:
    """Return the docstrings below the fields of a dataclass, which Python does not store."""
    [definition] = ast.parse(inspect.getsource(config_type)).body
    assert isinstance(definition, ast.ClassDef)
    docstrings: dict[str, str] = {}
    for base in filter(dataclasses.is_dataclass, config_type.__bases__):
        docstrings |= describe_fields(base)
    for field, below in pairwise(definition.body):
        match field, below:
            case ast.AnnAssign(ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                docstrings[name] = " ".join(text.split())
            case _:
                pass
    return docstrings
