"""HTTP paths at which masters give certificates."""

from typing import Final

AUTHORITY_PATH: Final = "/identity/authority"
JOIN_PATH: Final = "/identity/join"
RENEW_PATH: Final = "/identity/renew"
SIGN_ON_PATH: Final = "/v1/sign-on"
DEVICE_CODES_PATH: Final = f"{SIGN_ON_PATH}/device-codes"
DEVICE_LOGINS_PATH: Final = f"{SIGN_ON_PATH}/logins"
