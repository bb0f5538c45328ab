"""Gives a task the locale, time zone and umask of its job, as far as this machine has them."""

import os
import re
import subprocess
import time
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from trimast.agent.launcher.messages import PATH
from trimast.model.jobs.context import (
    CONTEXT_VARIABLE,
    DEFAULT_LOCALE,
    UMASK,
    ZONE_RULE,
    decode_context,
    is_locale_variable,
)

_ZONES: Final = "/usr/share/zoneinfo"
_LOCALES_TTL_S: Final = 60
_LOCALES_TIMEOUT_S: Final = 10


def apply_context(variables: Mapping[str, str]) -> tuple[dict[str, str], int | None]:
    """Return the variables of a task, and its umask or None. Its own variables take precedence.

    Raises OSError.
    """
    merged = dict(variables)
    context = decode_context(merged.pop(CONTEXT_VARIABLE, ""))
    if not context:
        return merged, None
    for name in filter(is_locale_variable, context):
        merged.setdefault(name, context[name])
    if "LOCPATH" not in merged:  # Otherwise the task brings its own locales.
        for name, value in merged.items():
            if is_locale_variable(name) and name != "LANGUAGE" and not _has_locale(value):
                merged[name] = DEFAULT_LOCALE
    if zone := context.get("TZ"):
        # The C library takes an unknown zone for UTC, without an error.
        is_known = ".." not in zone and os.path.isfile(f"{_ZONES}/{zone}")
        merged.setdefault("TZ", zone if is_known else context.get(ZONE_RULE, zone))
    umask = context.get(UMASK, "")
    return merged, int(umask, 8) if re.fullmatch("[0-7]{3}", umask) else None


def _has_locale(name: str) -> bool:
    if name in ("", "C", "POSIX", DEFAULT_LOCALE):
        return True
    return _normalize(name) in _list_locales(int(time.monotonic() // _LOCALES_TTL_S))


@lru_cache(1)
def _list_locales(_period: int) -> frozenset[str]:
    try:
        listing = subprocess.check_output(
            ["locale", "-a"], env={"PATH": PATH}, encoding="latin-1", timeout=_LOCALES_TIMEOUT_S
        )
    except FileNotFoundError, subprocess.SubprocessError:
        return frozenset()
    return frozenset(map(_normalize, listing.split()))


def _normalize(name: str) -> str:
    """Spell the character set as the C library does: `de_DE.UTF-8` is `de_DE.utf8`."""
    language, dot, charset = name.partition(".")
    return language + dot + charset.replace("-", "").lower()
