"""The errors of stores. Work waits for a transient error, and fails with a permanent one."""

import errno
from typing import Final

PERMANENT_ERRNOS: Final = frozenset(
    {
        *(errno.EACCES, errno.EPERM, errno.EROFS, errno.EFBIG),
        *(errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.ENXIO),
        *(errno.ENAMETOOLONG, errno.EILSEQ, errno.EINVAL),
    }
)
"""The errors of a file system that are caused by its permissions, its layout or a name."""
_TRANSIENT_STATUSES: Final = frozenset({408, 409, 425, 429, 499})
_NOT_IMPLEMENTED: Final = 501
_TRANSIENT_CODES: Final = frozenset(
    {
        *("BadDigest", "IncompleteBody", "InvalidBlockList", "NoSuchUpload", "RequestTimeout"),
        *("IDPCommunicationError", "RequestTimeTooSkewed", "Throttling", "ThrottlingException"),
    }
)
"""The error codes after which another try can succeed, although their status blames the client."""


class StoreError(Exception):
    """A store cannot be used. The message gives the reason and the remedy.

    Attributes:
        is_permanent: Whether waiting is unlikely to help.
    """

    def __init__(self, message: str, *, is_permanent: bool = False) -> None:
        super().__init__(message)
        self.is_permanent = is_permanent


class InvalidSettings(StoreError):
    """The settings of this process for a store are malformed or incomplete."""

    def __init__(self, message: str) -> None:
        super().__init__(message, is_permanent=True)


class Missing(StoreError):
    """This machine does not find what should exist. Report it through `allow_for_cache`."""

    def __init__(self, message: str) -> None:
        super().__init__(message, is_permanent=True)


class ObjectLost(Missing):
    """The store works, but an object is missing or does not match its manifest."""


class NotVisibleYet(StoreError):
    """A file seems to be missing or incomplete, but the cache of a mount may be the cause."""


class NotStored(StoreError):
    """An attempt is complete in the store, but has no such file or directory."""


def is_transient_response(status: int, code: str = "") -> bool:
    """Return whether a request can succeed later, after this HTTP status and error code."""
    if status in _TRANSIENT_STATUSES or code in _TRANSIENT_CODES:
        return True
    return status >= 500 and status != _NOT_IMPLEMENTED


def redact(text: str) -> str:
    """Return a library's message as a short line, with only the host of each URL.

    Users see the errors of agents, and a URL may have a password or a signature.
    """
    return " ".join(map(_reduce_url, text.split()))[:300].rstrip(".")


def _reduce_url(word: str) -> str:
    scheme, separator, rest = word.partition("://")
    if not separator:
        return word
    authority = rest.partition("/")[0].partition("?")[0]
    return f"{scheme}://{authority.rpartition('@')[2]}"


def is_certificate_error(error: Exception) -> bool:
    """Return whether OpenSSL has rejected a server's certificate.

    Each HTTP library wraps the `ssl.SSLError` in its own way, but all of them quote its code.
    """
    return "CERTIFICATE_VERIFY_FAILED" in str(error)
