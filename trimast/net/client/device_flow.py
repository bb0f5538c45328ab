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
    LeaderUnknown,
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
    while time.monotonic() < deadline_s:
        try:
            outcome: DeviceOutcome = await request_with_token(address, DEVICE_LOGINS_PATH, body)
            if outcome["enrollment"] is not None:
                return parse_enrollment(outcome["enrollment"])
        except RateLimited:
            interval_s += SLOW_DOWN_S
        except LeaderUnknown:
            pass  # The next leader continues the flow, since it has no state on the masters.
        await asyncio.sleep(interval_s)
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
