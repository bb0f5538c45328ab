"""Finds the cause of an error of obstore, and decides whether it is permanent.

Its exceptions have no fields. Their text is a summary, followed by a dump of the chain of causes.
"""

import re
from typing import Final

from trimast.stores.errors import (
    InvalidSettings,
    ObjectLost,
    StoreError,
    is_transient_response,
    redact,
)

_CAUSES_HEADING: Final = "\n\nDebug source"
_TEXT_CHARS_MAX: Final = 20_000
_REQUEST: Final = re.compile(r"Error performing [A-Z]{3,6} (http\S{1,300})")
_STATUS: Final = re.compile(r"status code: ((\d{3})[\w ]{0,40})")
_CODE: Final = re.compile(r"<Code>(\w{1,60})</Code>")
_CERTIFICATE: Final = re.compile(r"InvalidCertificate\(\s(?:\s|Other\(|OtherError\(){0,600}(\w+)")
_SYSTEM_ERROR: Final = re.compile(r'(?:message|error): "([^"\n]{1,200})"')
_METADATA_SERVICES: Final = ("http://169.254.169.254", "http://metadata.google.internal")
_PERMANENT_CAUSES: Final = {
    "BadScheme": "the endpoint must use https://",
    "BareRedirect": "the bucket is in another region",
    "InvalidContentType": "the server does not use TLS",
    "ProxyAuthRequired": "the proxy requires a valid user and password",
}
_TRANSIENT_CAUSES: Final = {
    "TunnelUnsuccessful": "the proxy has not connected to it, or has refused the login",
    "TimedOut": "timed out",
    "IncompleteMessage": "it has closed the connection",
}


def is_library_error(error: BaseException) -> bool:
    """Return whether obstore may have raised an exception, which then needs translation."""
    if isinstance(error, StoreError):
        return False
    return isinstance(error, Exception) or _is_panic(error)


def _is_panic(error: BaseException) -> bool:
    # This class cannot be imported, and does not derive from Exception.
    return type(error).__name__ == "PanicException"


def translate_settings_error(error: BaseException, origin: str) -> StoreError:
    """Return the error for settings that obstore has rejected.

    Args:
        origin: Where the settings come from, such as "the AWS_* variables".
    """
    summary = str(error).partition(_CAUSES_HEADING)[0]
    return InvalidSettings(f"a setting is invalid ({redact(summary)}); check {origin}")


def translate_request_error(error: BaseException, origin: str, object_name: str) -> StoreError:
    """Return the error for a failed request.

    Args:
        origin: Where the settings come from.
        object_name: The object that was expected to exist, or "".
    """
    if _is_panic(error):
        return translate_settings_error(error, origin)
    summary, _, causes = str(error)[:_TEXT_CHARS_MAX].partition(_CAUSES_HEADING)
    server = redact(_find_last(_REQUEST, summary))
    code = _find_last(_CODE, summary)
    status = 0
    response = ""
    if statuses := _STATUS.findall(summary):
        status_line, digits = statuses[-1]
        status = int(digits)
        response = ", ".join(filter(None, (status_line.strip(), code)))
    is_transient = is_transient_response(status, code)
    if server in _METADATA_SERVICES:
        message = f"there are no credentials, and {server} has supplied none; check {origin}"
        return StoreError(message, is_permanent=not is_transient)
    if is_transient:
        return StoreError(f"{response or code}; check {server or 'the store'}")
    if code in ("NoSuchBucket", "ContainerNotFound"):
        return StoreError("the bucket does not exist; create it", is_permanent=True)
    if isinstance(error, FileNotFoundError) and object_name:
        return ObjectLost(f"{object_name} is missing")
    if status in (401, 403):
        remedy = f"check the credentials in {origin}, and their permissions"
        return StoreError(f"access is denied ({response}); {remedy}", is_permanent=True)
    if status:
        return StoreError(f"{response}; check the store, and {origin}", is_permanent=True)
    return _translate_transport_error(summary, causes, server or "the store", origin)


def _translate_transport_error(summary: str, causes: str, server: str, origin: str) -> StoreError:
    if problem := _find_last(_CERTIFICATE, causes):
        return InvalidSettings(
            f"the certificate of {server} is not trusted ({problem}); check its name and dates, "
            "and name a private authority in SSL_CERT_FILE or, for S3, in AWS_CA_BUNDLE"
        )
    # Whole words are compared, because the dump also has the URL with the name of a user's file.
    words = {word.rstrip(",") for word in causes.split()}
    for word, reason in _PERMANENT_CAUSES.items():
        if word in words:
            return InvalidSettings(f"cannot use {server}: {reason}; check {origin}")
    if "Builder" in words or "Failed to read token file" in summary:
        return InvalidSettings(f"{redact(summary.rpartition(' - ')[2])}; check {origin}")
    known = (reason for word, reason in _TRANSIENT_CAUSES.items() if word in words)
    reason = _find_last(_SYSTEM_ERROR, causes).lower() or next(known, summary.rpartition(" - ")[2])
    remedy = f"check the store, the network or proxy, and {origin}"
    return StoreError(f"cannot reach {server}: {redact(reason)}; {remedy}")


def _find_last(pattern: re.Pattern[str], text: str) -> str:
    """Return the last match, which is the innermost cause, or ""."""
    matches: list[str] = pattern.findall(text)
    if not matches:
        return ""
    return matches[-1]
