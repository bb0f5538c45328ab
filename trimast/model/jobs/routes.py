"""Parses the routes that a service publishes for Traefik in its labels.

This happens before the job is proposed, so that applying the log parses no text from users.
Source of the syntax: Traefik, "Routing configuration with Nomad" and "Rules and priority".
"""

import re
from collections.abc import Iterator
from typing import Final

from trimast.model.value import Value

TRAEFIK_CHARS_MAX: Final = 16_384
_OBJECT: Final = re.compile(r"traefik\.(?:http|tcp|udp)\.(\w+)\.([^.]+)\.(.*)")
_NAME: Final = r"[\w-]+"
_LABEL: Final = re.compile(
    rf"traefik\.(enable|nomad\.\w+|(http|tcp|udp|tls)\.[a-z]+\.{_NAME}(\.{_NAME}(\[\d\d?\])?)+)",
    re.ASCII | re.IGNORECASE,
)
# White space is matched possessively. Otherwise the space between two arguments could belong to
# either of them, and a rule that does not match would be tried in every combination.
_MATCHER: Final = r"!?\s*+\w+\((?:\s*+(?:`[^`]*`|\"[^\"\\]*\")\s*+,?)*\)"
_HOST: Final = re.compile(r"(?:Host|HostSNI)\(\s*[`\"]([a-z0-9_.-]+?)\.?[`\"]\s*\)", re.I)
_TOKEN: Final = re.compile(rf"\s*+({_MATCHER}|&&|\|\||[()])")
_REFERENCES: Final = {"service": "services", "middlewares": "middlewares"}
_Labels = tuple[tuple[str, str], ...]


class Routes(Value):
    """The meaning of a service's labels for Traefik.

    Attributes:
        claims: All that the service defines or uses, sorted, such as "host name a.example.org".
        syntax_error: Why nobody may publish these labels, or "".
        operator_only: Why only an operator may publish them, or "".
    """

    claims: tuple[str, ...]
    syntax_error: str
    operator_only: str


def check_route_size(labels: _Labels) -> None:
    """Raise ValueError if the labels for Traefik are too long for a new job."""
    chars = sum(len(key) + len(value) for key, value in labels if _is_for_traefik(key))
    if chars > TRAEFIK_CHARS_MAX:
        raise ValueError(
            f"labels: those for Traefik must have at most {TRAEFIK_CHARS_MAX} characters in total,"
            f" not {chars}"
        )


def parse_routes(name: str, labels: _Labels) -> Routes:
    """Return the routes of the service with this name, in linear time."""
    return Routes(
        claims=tuple(sorted(_claims_of(name, labels))),
        syntax_error=_validate_keys(labels) or "",
        operator_only=_validate_confined(labels) or "",
    )


def _validate_keys(labels: _Labels) -> str | None:
    for key in _keys_of(labels):
        if not _LABEL.fullmatch(key):
            return (
                f"{key!r:.80} is not a setting of Traefik, such as traefik.http.routers.web.rule;"
                " its names may have only ASCII letters, digits, - and _"
            )
    return None


def _is_for_traefik(key: str) -> bool:
    return key.strip().casefold().startswith("traefik.")


def _claims_of(name: str, labels: _Labels) -> frozenset[str]:
    """Return phrases such as "host name a.example.org" for all that a service defines or uses."""
    # Without labels, Traefik derives a router, a service and a host name from the job's name.
    default_name = re.sub("[^a-z0-9]+", "-", name.lower()).strip("-")
    claims = {f"Traefik name {kind}.{default_name}" for kind in ("routers", "services")}
    claims.add(f"host name {default_name}")
    for kind, key, setting, value in _settings_of(labels):
        claims.add(f"Traefik name {kind}.{key}")
        if setting == "rule":
            claims.update(f"host name {host.lower()}" for host in _HOST.findall(value))
        elif kind == "routers" and setting in _REFERENCES:
            for reference in _parse_references(value):
                claims.add(f"Traefik name {_REFERENCES[setting]}.{reference}")
    return frozenset(claims)


def _parse_references(value: str) -> Iterator[str]:
    """Yield the names in a comma-separated list, except those of Traefik's other providers."""
    for reference in value.lower().split(","):
        name = reference.strip().removesuffix("@nomad")
        if "@" not in name:
            yield name


def _keys_of(labels: _Labels) -> Iterator[str]:
    """Yield the keys that Traefik reads. Ownership holds only if we read each one as it does."""
    keys = (label.partition("=")[0].strip() for label, _ in labels)
    return filter(_is_for_traefik, keys)


def _settings_of(labels: _Labels) -> Iterator[tuple[str, str, str, str]]:
    for label, text in labels:
        key, _, value = f"{label}={text}".partition("=")  # As Traefik splits the tag.
        if found := _OBJECT.fullmatch(key.strip().lower()):
            yield found[1], found[2], found[3], value


def _validate_confined(labels: _Labels) -> str | None:
    """Return an error if a router could get requests for host names that it does not name."""
    if any(key.lower().startswith("traefik.tls.") for key in _keys_of(labels)):
        return "only operators may change traefik.tls, which applies to all services"
    for kind, key, setting, value in _settings_of(labels):
        if kind == "routers" and setting == "rule" and not _names_hosts(value):
            return (
                f"the rule of the router {key:.40} must be limited to host names, as in"
                " Host(`web.example.org`) && PathPrefix(`/api`); only operators may publish others"
            )
        if setting == "service" and value.strip().lower().endswith("@internal"):
            return f"only operators may publish {value:.40}"
    return None


def _names_hosts(rule: str) -> bool:
    """Return whether each alternative of a rule requires a literal host name."""
    # For each open parenthesis: whether all its earlier alternatives do, and the current one.
    levels = [[True, False]]
    position = 0
    while found := _TOKEN.match(rule, position):
        token = found[1]
        position = found.end()
        if token == "(":
            levels.append([True, False])
        elif token == ")" and len(levels) > 1:
            is_limited = all(levels.pop())
            levels[-1][1] |= is_limited
        elif token == "||":
            levels[-1] = [all(levels[-1]), False]
        else:
            levels[-1][1] |= bool(_HOST.fullmatch(token))
    return not rule[position:].strip() and levels == [[True, True]]
