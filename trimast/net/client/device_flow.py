"""Logs a user in through the cluster's OpenID provider. Only the masters talk to the provider."""

import asyncio
import time
from collections.abc import Callable
from typing import Final

from cryptography.hazmat.primitives.asymmetric import ec

from trimast.auth.paths import DEVICE_CODES_PATH, DEVICE_LOGINS_PATH
from trimast.model.join_token import JoinToken
from trimast.net.client.enrollment import (
    CannotEnroll,
    Enrolled,
    EnrollmentRefused,
    LeaderUnknown,
    ProviderFailed,
    RateLimited,
    parse_enrollment,
    request_for,
    request_with_token,
)
from trimast.net.client.responses import DeviceCode, DeviceOutcome

BEGIN_RETRIES: Final = 60
RETRY_S: Final = 1.0
SLOW_DOWN_S: Final = 5
"""RFC 8628, section 3.5."""
POLL_RETRIES: Final = 4
"""Consecutive failed polls that are repeated, with exponential backoff."""


async def sign_on(
    address: JoinToken, key: ec.EllipticCurvePrivateKey, show: Callable[[DeviceCode], None]
) -> Enrolled:
    """Return a certificate once the user has confirmed a code. Raises CannotEnroll.

    Args:
        address: The masters, and the authority against which each of them is verified first.
        show: Tells the user where to confirm the code.
    """
    code = await _begin(address)
    show(code)
    body = {"request": request_for(key), "device_code": code["device_code"]}
    interval_s = code["interval"]
    deadline_s = time.monotonic() + code["expires_in"]
    failures: list[CannotEnroll] = []
    while time.monotonic() < deadline_s:
        try:
            outcome: DeviceOutcome = await request_with_token(address, DEVICE_LOGINS_PATH, body)
            if outcome["enrollment"] is not None:
                return parse_enrollment(outcome["enrollment"])
            failures.clear()
        except RateLimited:
            interval_s += SLOW_DOWN_S
        except LeaderUnknown:
            pass  # The next leader continues the flow, since it has no state on the masters.
        except CannotEnroll as error:
            is_final = isinstance(error, EnrollmentRefused) and not isinstance(
                error, ProviderFailed
            )
            if is_final and failures:  # The failed poll may have used the code up.
                raise CannotEnroll(f"{error}; before that: {failures[-1]}") from None
            if is_final or len(failures) == POLL_RETRIES:
                raise
            failures.append(error)
        await asyncio.sleep(interval_s * 2 ** len(failures))
    raise CannotEnroll("the code has expired before it was confirmed; run the command again")


async def _begin(address: JoinToken) -> DeviceCode:
    """Return a new code. A whole class may log in from one machine, and exceed its rate limit."""
    retries = BEGIN_RETRIES
    while True:
        try:
            code: DeviceCode = await request_with_token(address, DEVICE_CODES_PATH, {})
        except RateLimited:
            if not retries:
                raise
            retries -= 1
            await asyncio.sleep(RETRY_S)
        else:
            return code
