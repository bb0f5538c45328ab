"""Classifies the errors of verifying a server's certificate."""

from typing import Final

X509_EXPIRED: Final = 10
_X509_DATE_ERRORS: Final = frozenset({9, X509_EXPIRED})
"""OpenSSL's codes for a certificate that is not valid yet, or has expired."""

UNTRUSTED: Final = "responds with a certificate that this login does not trust"
LOGIN_REMEDY: Final = "log in again with a new token or single sign-on: trimast login"
UNTRUSTED_REMEDY: Final = f"if the cluster has a new authority, as after a lockout, {LOGIN_REMEDY}"
"""The remedy is conditional, because a client cannot tell which side has the outdated authority."""


def is_untrusted_certificate(error: Exception) -> bool:
    """Return whether a server's certificate was refused for another reason than its dates."""
    from ssl import SSLCertVerificationError  # `ssl` is slow to import.

    if not isinstance(error, SSLCertVerificationError):
        return False
    return getattr(error, "verify_code", 0) not in _X509_DATE_ERRORS
