"""Specs: Structs that define the fields of user input, and the validation that derives from them.

msgspec decides whether a value is valid. This module words the errors, so that each one names the
field and the accepted values.
"""

from collections.abc import Callable, Mapping
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, NamedTuple, Union, get_args, get_origin

import msgspec
from msgspec import Meta

from trimast.model.encodable import is_encodable
from trimast.model.strings import correct_typo

SHOWN_CHARS_MAX: Final = 80
"""Limit of the length of an invalid value in an error."""
_NOUNS: Final = {
    str: "string",
    int: "integer",
    float: "number",
    bool: "boolean",
    list: "list",
    dict: "mapping",
}


class Spec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Base class of specs. Annotate each field with `doc`."""


class Doc(NamedTuple):
    """What the reference and the command line need to know about a field, besides its type.

    Attributes:
        option: name of the command line option. "" derives it from the field; None: no option.
        metavar: placeholder of the option's value in `--help`.
        unit: unit of a plain number.
        unset: what an absent field means, if its default is None.
        default_with: other defaults, by the name of the field that selects them if it is set.
    """

    option: str | None = ""
    metavar: str = ""
    unit: str = ""
    unset: str = ""
    default_with: Mapping[str, Any] = {}


def doc(description: str, *, example: Any = None, **details: Any) -> Meta:
    """Return the annotation of a field. `details` are the attributes of `Doc`."""
    examples = None if example is None else [example]
    return Meta(description=description, examples=examples, extra={"doc": Doc(**details)})


def string_format(pattern: str, parse: Callable[[str], object], *examples: str) -> Meta:
    """Return the annotation of strings that `parse` validates.

    Args:
        pattern: describes the same strings in the JSON schema.
        parse: raises ValueError with the remedy.
        examples: valid strings, for the error about a value of another type.
    """
    return Meta(
        extra_json_schema={"pattern": pattern}, extra={"parse": parse, "examples": examples}
    )


class Alternative(NamedTuple):
    """A member of a field's union: its plain type, and its constraints."""

    type: Any
    meta: Meta


class Field(NamedTuple):
    """A field of a spec. `default` is `msgspec.NODEFAULT` if the field is required."""

    name: str
    annotation: Any
    default: Any
    description: str
    examples: list[Any]
    doc: Doc
    alternatives: tuple[Alternative, ...]

    @property
    def nested(self) -> type[Spec] | None:
        """The spec of a mapping in this field, if there is one."""
        return _spec_among(self.alternatives)

    def describe_default(self) -> str:
        """Return the default in words, such as "`28s`; with `service`: `13s`"."""
        if self.default is msgspec.NODEFAULT:
            return "required"
        if self.doc.unset:
            usual = self.doc.unset
        elif isinstance(self.default, Spec):
            usual = "see below"
        elif self.default in (None, "", [], {}):
            usual = "none"
        else:
            usual = _quote(self.default)
        others = (
            f"with `{flag}`: {_quote(value)}" for flag, value in self.doc.default_with.items()
        )
        return "; ".join((usual, *others))


@cache
def fields_of(spec: type[Spec]) -> Mapping[str, Field]:
    """Return the fields of a spec by name, in the order of their definition."""
    found: dict[str, Field] = {}
    for field in msgspec.structs.fields(spec):
        # Python flattens nested `Annotated`, so the constraints precede the `doc`.
        plain, *constraints, meta = get_args(field.type)
        kind: Any = Annotated[plain, *constraints] if constraints else plain
        factory = field.default_factory
        if factory is msgspec.NODEFAULT:
            default = field.default
        else:
            default = factory()
        found[field.name] = Field(
            name=field.name,
            annotation=kind,
            default=default,
            description=meta.description,
            examples=meta.examples or [],
            doc=meta.extra["doc"],
            alternatives=_alternatives(kind),
        )
    return found


def load_spec[SpecT: Spec](spec: type[SpecT], given: Mapping[str, Any], prefix: str = "") -> SpecT:
    """Validate the given fields, and apply the defaults. A field that is None counts as absent.

    Args:
        prefix: path of a nested spec in errors, such as "health.".

    Raises:
        ValueError: names the field and the remedy.
    """
    fields = fields_of(spec)
    values: dict[str, Any] = {}
    for name, value in given.items():
        if name not in fields:
            raise ValueError(_describe_unknown(name, list(fields), prefix))
        if value is not None:
            values[name] = _loader_of(spec, name).load(value, prefix + name)
    for field in _list_without_fixed_default(spec):
        name = field.name
        if name in values:
            continue
        if field.default is msgspec.NODEFAULT:
            raise ValueError(
                f"{prefix}{name}: is required, and must be {_describe(field.annotation)}"
            )
        for flag, default in field.doc.default_with.items():
            if values.get(flag):
                values[name] = default
    return spec(**values)


@cache
def _list_without_fixed_default(spec: type[Spec]) -> list[Field]:
    fields = fields_of(spec).values()
    return [
        field for field in fields if field.default is msgspec.NODEFAULT or field.doc.default_with
    ]


class field_errors:  # noqa: N801 - It is used like a function, as `contextlib.suppress` is.
    """Prefixes each ValueError with the path of a field."""

    def __init__(self, path: str) -> None:
        self._path = path

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, ValueError):
            raise ValueError(f"{self._path}: {error}") from None


class _Loader:
    """Validates the values of one type. Inspecting the type takes longer, so that is done once."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        self._alternatives = _alternatives(kind)
        self._nested = _spec_among(self._alternatives)
        # msgspec caches what it knows about a type only for the fields of a struct.
        self._holder: Any = msgspec.defstruct("Holder", [("value", kind)], array_like=True)
        self._items_max: int | None = None
        self._of_items: _Loader | None = None
        first = self._alternatives[0]
        if get_origin(first.type) is list:
            self._items_max = first.meta.max_length
            [item_kind] = get_args(first.type)
            if _spec_among(_alternatives(item_kind)):
                self._of_items = _Loader(item_kind)

    def load(self, value: Any, path: str) -> Any:
        if isinstance(value, dict) and self._nested:
            return load_spec(self._nested, value, f"{path}.")
        if isinstance(value, list):
            items_max = self._items_max
            if items_max is not None and len(value) > items_max:
                raise ValueError(f"{path}: must have at most {items_max} items, not {len(value)}")
            if self._of_items is not None:
                return [self._of_items.load(item, path) for item in value]
        with field_errors(path):
            return self._convert(value)

    def _convert(self, value: Any) -> Any:
        _check_utf8(value)
        try:
            loaded = msgspec.convert([value], self._holder).value
        except msgspec.ValidationError:
            raise ValueError(f"must be {_describe(self._kind)}, not {_shorten(value)}") from None
        if isinstance(loaded, str):
            for alternative in self._alternatives:
                if alternative.meta.extra:
                    alternative.meta.extra["parse"](loaded)
        return loaded


@cache
def _loader_of(spec: type[Spec], name: str) -> _Loader:
    return _Loader(fields_of(spec)[name].annotation)


def _check_utf8(value: Any) -> None:
    """Check a string, or the strings directly in a list or mapping. `Grid` checks deeper ones."""
    if isinstance(value, dict):
        value = [*value, *value.values()]
    elif not isinstance(value, list):
        value = [value]
    for item in value:
        if isinstance(item, str) and not is_encodable(item):
            raise ValueError(f"must be valid UTF-8, not {_shorten(item)}")


def _alternatives(kind: Any) -> tuple[Alternative, ...]:
    members: tuple[Any, ...] = (kind,)
    if get_origin(kind) in (Union, UnionType):
        members = get_args(kind)
    alternatives: list[Alternative] = []
    for member in members:
        if get_origin(member) is Annotated:
            alternatives.append(Alternative(*get_args(member)))
        elif member is not NoneType:
            alternatives.append(Alternative(member, Meta()))
    return tuple(alternatives)


def _spec_among(alternatives: tuple[Alternative, ...]) -> type[Spec] | None:
    kinds = (alternative.type for alternative in alternatives)
    return next((kind for kind in kinds if isinstance(kind, type) and issubclass(kind, Spec)), None)


def _describe_unknown(name: str, known: list[str], prefix: str) -> str:
    nearest = correct_typo(name[:SHOWN_CHARS_MAX], known)
    if nearest:
        hint = f"did you mean {nearest!r}?"
    else:
        hint = f"the fields are: {', '.join(known)}"
    return f"unknown field {_shorten(prefix + name)}; {hint}"


def _describe(kind: Any) -> str:
    """Return the accepted values in words, such as "an integer from 0 to 20"."""
    return " or ".join(_describe_one(*alternative) for alternative in _alternatives(kind))


def _describe_one(kind: Any, meta: Meta) -> str:
    if kind is bool:
        return "true or false"
    if get_origin(kind) is Literal:
        return " or ".join(map(repr, get_args(kind)))
    if get_origin(kind) in (list, dict):
        item_kinds = _alternatives(get_args(kind)[-1])
        if get_origin(item_kinds[0].type) is Literal:
            return f"a list of {_describe_one(*item_kinds[0])}"
        items = " or ".join(f"{_noun(item_kind.type)}s" for item_kind in item_kinds)
        items += _describe_bounds(item_kinds[0].meta)
        if get_origin(kind) is dict:
            return f"a mapping of names to {items}"
        noun = f"list of {items}"
    elif issubclass(kind, Enum):
        return f"one of {', '.join(member.value for member in kind)}"
    elif meta.extra:
        noun = f"string such as {' or '.join(map(repr, meta.extra['examples']))}"
    else:
        noun = _noun(kind) + _describe_bounds(meta)
    if meta.min_length:
        noun = f"non-empty {noun}"
    article = "an" if noun[0] in "aeiou" else "a"
    return f"{article} {noun}"


def _noun(kind: Any) -> str:
    kind = get_origin(kind) or kind
    if issubclass(kind, Spec):
        return _NOUNS[dict]
    return _NOUNS[kind]


def _describe_bounds(meta: Meta) -> str:
    if meta.ge is None:
        return ""
    return f" from {meta.ge} to {meta.le}"


def _quote(value: Any) -> str:
    if isinstance(value, bool):
        return f"`{str(value).lower()}`"
    return f"`{value}`"


def _shorten(value: Any) -> str:
    text = repr(value)
    if len(text) <= SHOWN_CHARS_MAX:
        return text
    return f"{text[:SHOWN_CHARS_MAX]}..."
