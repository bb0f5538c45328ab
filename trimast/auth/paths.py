"""HTTP paths at which masters give certificates."""

from typing import Final

AUTHORITY_PATH: Final = "/identity/authority"
JOIN_PATH: Final = "/identity/join"
RENEW_PATH: Final = "/identity/renew"
