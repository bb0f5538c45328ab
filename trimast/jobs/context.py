"""Reads the locale, the time zone and the umask that a batch job gets from its user."""

import os
from contextlib import suppress
from typing import Final

from trimast.jobs.request import JobRequest
from trimast.jobs.shared_steps import run_once
from trimast.model.jobs.context import (
    CONTEXT_VARIABLE,
    DEFAULT_LOCALE,
    UMASK,
    ZONE_RULE,
    encode_context,
    is_locale_variable,
)

_ZONES: Final = "/usr/share/zoneinfo"
_SYSTEM_ZONE: Final = "/etc/localtime"


def add_context(job: JobRequest) -> JobRequest:
    """Return a job with the context of this process.

    Several people submit a service or a cron job, and an image has its own locales and zones.
    """
    if job.is_long_lived or job.has_image:
        return job
    locale, rest = run_once("context", _read_context)
    context = {**_select_locale(job, locale), **rest}
    return job._replace(env={CONTEXT_VARIABLE: job.escape(encode_context(context)), **job.env})


def _read_context() -> tuple[dict[str, str], dict[str, str]]:
    """Return the variables of the locale, and the rest."""
    locale = {name: value for name, value in os.environ.items() if is_locale_variable(name)}
    if locale.get("LC_CTYPE") == DEFAULT_LOCALE and _is_coerced():
        del locale["LC_CTYPE"]
    return locale, {**_read_zone(), UMASK: f"{_read_umask():03o}"}


def _select_locale(job: JobRequest, locale: dict[str, str]) -> dict[str, str]:
    """Return the variables of the user's locale, except for those that would override the job's."""
    if "LANG" in job.env:
        return {}
    if locale.get("LC_ALL") and any(map(is_locale_variable, job.env)):
        return {"LANG": locale["LC_ALL"]}
    return {name: value for name, value in locale.items() if value.isascii()}


def _is_coerced() -> bool:
    """Return whether Python has set LC_CTYPE itself, as it does in the C locale (PEP 538)."""
    with suppress(OSError), open("/proc/self/environ", "rb") as file:
        return f"LC_CTYPE={DEFAULT_LOCALE}".encode() not in file.read().split(b"\0")
    return False


def _read_zone() -> dict[str, str]:
    """Return the name of the time zone, and its rule, which is the last line of its file."""
    name = os.environ.get("TZ", _SYSTEM_ZONE).removeprefix(":") or "UTC0"
    path = os.path.join(_ZONES, name)
    rule = ""
    with suppress(OSError, IndexError), open(path, "rb") as file:
        rule = file.read().splitlines()[-1].decode("ascii", "ignore")
    if os.path.isabs(name):
        name = os.path.realpath(name).partition("/zoneinfo/")[2] or rule or "UTC0"
    return {"TZ": name, ZONE_RULE: rule}


def _read_umask() -> int:
    # The portable way changes the umask for a moment, which other threads would notice.
    with suppress(OSError, IndexError), open("/proc/self/status", "rb") as file:
        return int(file.read().partition(b"\nUmask:")[2].split()[0], 8)
    umask = os.umask(0o077)
    os.umask(umask)
    return umask
