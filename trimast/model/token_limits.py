"""The limits on the uses and the lifetime of join tokens."""

from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from trimast.model.identity import IdentityKind
from trimast.model.units import DAY_MS

TOKEN_ID_CHARS: Final = 12
"""Listings identify a token by this many hexadecimal digits of its digest."""
REPORTED_AFTER_EXPIRY_MS: Final = 30 * DAY_MS
"""How long the masters report an expired token or scrape certificate that nobody has replaced."""
TEMPLATE_USES: Final = 2**31
TEMPLATE_VALID_MS: Final = 36_500 * DAY_MS
"""A template must work whenever a machine is replaced, so it lasts until it is revoked."""
SPARES_MAX: Final = 2
"""A template admits at most this many masters beyond the wanted size."""
_CLOCK_SKEW_MS: Final = 300_000
"""The client computes the expiry, and its clock may be ahead of the leader's."""


class TokenLimits(Struct, frozen=True):
    uses_default: int
    uses_max: int
    days_max: int


TOKEN_LIMITS: Final[Mapping[IdentityKind, TokenLimits]] = {
    IdentityKind.MASTER: TokenLimits(uses_default=1, uses_max=6, days_max=7),
    IdentityKind.AGENT: TokenLimits(uses_default=10, uses_max=1_000_000, days_max=365),
    IdentityKind.USER: TokenLimits(uses_default=1, uses_max=1_000_000, days_max=30),
}


def validate_token_limits(kind: IdentityKind, *, uses: int, valid_ms: int) -> str | None:
    """Return an error if a token has too many uses or lasts too long, or None."""
    limits = TOKEN_LIMITS[kind]
    if uses > limits.uses_max:
        return f"uses: {uses} exceeds the limit of {limits.uses_max} for a token for {kind}s"
    if valid_ms > limits.days_max * DAY_MS + _CLOCK_SKEW_MS:
        return (
            f"expires_at_ms: a token for {kind}s may be valid for at most {limits.days_max} days;"
            " choose a shorter time with --for"
        )
    return None
