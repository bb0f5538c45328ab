"""Gets tokens with google-auth, for the types of credentials that obstore does not know."""

import os
import ssl
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from google.auth import exceptions, load_credentials_from_dict
from google.auth.credentials import with_scopes_if_required
from google.auth.transport.requests import Request

from trimast.stores.errors import StoreError, is_certificate_error, is_transient_response, redact

_SCOPES: Final = ["https://www.googleapis.com/auth/cloud-platform"]
_TIMEOUT_S: Final = 30


class GoogleAccount:
    """An external or impersonated account. Raises StoreError.

    Args:
        description: The contents of a trusted file of credentials.
        path: That file, for messages.
    """

    def __init__(self, description: dict[str, Any], path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._transport = Request()
        self._last_status = 0
        with self._translate_errors(), warnings.catch_warnings():
            # The function warns of descriptions from untrusted sources.
            warnings.simplefilter("ignore", DeprecationWarning)
            # With scopes, it would also look up the project, which needs another permission.
            credentials, _ = load_credentials_from_dict(description)
            self._credentials = with_scopes_if_required(credentials, _SCOPES)

    def fetch_credentials(self) -> dict[str, Any]:
        """Return a token for obstore, and renew it if necessary. Raises StoreError."""
        with self._lock, self._translate_errors():
            if not self._credentials.valid:
                self._credentials.refresh(self._send)
            # google-auth caches the token, so obstore must not.
            return {"token": self._credentials.token, "expires_at": datetime.now(UTC)}

    def _send(self, *arguments: Any, **options: Any) -> Any:
        """Send a request with the authorities and the proxy that obstore uses."""
        options["timeout"] = _TIMEOUT_S
        if authorities := _find_authorities():
            options["verify"] = authorities
        if proxy := os.environ.get("GOOGLE_PROXY_URL"):
            options["proxies"] = {"https": proxy}
        response = self._transport(*arguments, **options)
        self._last_status = response.status  # The exceptions of google-auth lack it.
        return response

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        self._last_status = 0
        try:
            yield
        except Exception as error:  # google-auth also passes on the errors of files and parsers.
            if isinstance(error, exceptions.TransportError):
                is_permanent = is_certificate_error(error)
            else:
                is_permanent = not is_transient_response(self._last_status)
            reason = str(error)
            if isinstance(error, exceptions.GoogleAuthError) and error.args:
                reason = str(error.args[0])  # The others are responses, which may have tokens.
            message = f"{redact(reason)}; check the credentials in {self._path}"
            raise StoreError(message, is_permanent=is_permanent) from None


def _find_authorities() -> str | None:
    """Return the file or directory of the machine's authorities, which requests would ignore."""
    system = ssl.get_default_verify_paths()
    return os.environ.get("SSL_CERT_FILE") or system.cafile or system.capath
