"""Join tokens are formatted and parsed."""

import pytest

from trimast.model.identity import IdentityKind
from trimast.model.join_token import BadToken, JoinToken, parse_token
from trimast.model.token_limits import TOKEN_LIMITS, validate_token_limits
from trimast.model.units import duration_ms

TOKEN = JoinToken(IdentityKind.AGENT, b"a" * 20, b"s" * 16, ("10.0.0.1:5050", "[::1]:5050"))


@pytest.mark.parametrize("kind", list(IdentityKind))
def test_a_token_is_read_as_it_is_written(kind: IdentityKind) -> None:
    token = JoinToken(kind, bytes(range(20)), bytes(range(16)), ("m1.example:6000",))
    assert parse_token(f" {token}\n") == token


def test_the_port_may_be_left_out() -> None:
    text = str(TOKEN).replace(":5050", "")
    assert parse_token(text).addresses == TOKEN.addresses


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("", "looks like trimast1-…@"),
        (str(TOKEN).replace("@", "-more@"), "looks like"),
        ("trimast2-a-x@h", "looks like"),
        (str(TOKEN).replace("-a-", "-x-"), "looks like"),
        (str(TOKEN).partition("@")[0], "looks like"),
        (str(TOKEN).partition("@")[0] + "@", "names no master"),
        (str(TOKEN).replace("@", "", 1)[:40] + "@h", "the token is incomplete"),
        (str(TOKEN)[:30] + "!" + str(TOKEN)[31:], "the token is incomplete"),
    ],
)
def test_an_invalid_token_is_refused_with_the_reason(text: str, fault: str) -> None:
    with pytest.raises(BadToken, match=fault):
        parse_token(text)


@pytest.mark.parametrize("kind", list(TOKEN_LIMITS))
def test_a_token_may_reach_its_limits_even_if_the_clock_is_ahead(kind: IdentityKind) -> None:
    limits = TOKEN_LIMITS[kind]
    valid_ms = duration_ms(f"{limits.days_max}d5m")
    assert validate_token_limits(kind, uses=limits.uses_max, valid_ms=valid_ms) is None
    assert validate_token_limits(kind, uses=limits.uses_max + 1, valid_ms=valid_ms) is not None
    assert validate_token_limits(kind, uses=limits.uses_max, valid_ms=valid_ms + 1) is not None
