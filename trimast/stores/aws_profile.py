"""Reads an AWS profile with botocore. Import this module only on demand, since that is large."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from botocore import exceptions
from botocore.config import Config
from botocore.session import Session

from trimast.stores.errors import StoreError, is_certificate_error, is_transient_response, redact


class AwsProfile:
    """A profile with keys, a role, single sign-on or a `credential_process`. Raises StoreError.

    Args:
        name: The profile that the environment selects, or "" for the default.

    Attributes:
        title: The name for messages.
        region, endpoint, ca_bundle: The settings of the profile, or "".
    """

    def __init__(self, name: str, *, config_file: Path, credentials_file: Path) -> None:
        self.title = f"the AWS profile {name or 'default'}"
        session = Session()
        session.set_config_variable("config_file", str(config_file))
        session.set_config_variable("credentials_file", str(credentials_file))
        # `set_config_variable` would make the profile override keys in the environment.
        session.get_component("config_store").set_config_variable("profile", name or None)
        proxies = None
        if proxy := os.environ.get("AWS_PROXY_URL"):
            proxies = {"http": proxy, "https": proxy}
        session.set_default_client_config(
            Config(connect_timeout=5, read_timeout=30, proxies=proxies)
        )
        with self._translate_errors():
            fields = session.get_scoped_config()
            self.region: str = fields.get("region", "")
            self.ca_bundle: str = fields.get("ca_bundle", "")
            self.endpoint = _find_endpoint(session)
            self._credentials = session.get_credentials()
        self.has_credentials = self._credentials is not None

    def fetch_credentials(self) -> dict[str, Any]:
        """Return credentials for obstore, and renew them if necessary. Raises StoreError."""
        with self._translate_errors():
            current = self._credentials.get_frozen_credentials()
        return {
            "access_key_id": current.access_key,
            "secret_access_key": current.secret_key,
            "token": current.token,
            # Only botocore knows when they expire, so obstore must not cache them.
            "expires_at": datetime.now(UTC),
        }

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # botocore also passes on the errors of files and parsers.
            message = f"{redact(str(error))}; check {self.title}"
            raise StoreError(message, is_permanent=not _is_transient(error)) from None


def _find_endpoint(session: Any) -> str:
    if session.get_config_variable("ignore_configured_endpoint_urls"):
        return ""
    fields = session.get_scoped_config()
    endpoint: str = fields.get("endpoint_url", "")
    if "services" in fields:
        services = session.full_config["services"].get(fields["services"])
        if services is None:
            raise ValueError(f"the section [services {fields['services']}] is missing")
        endpoint = services.get("s3", {}).get("endpoint_url", endpoint)
    return endpoint


def _is_transient(error: Exception) -> bool:
    if isinstance(error, exceptions.ClientError):
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
        return is_transient_response(status, error.response.get("Error", {}).get("Code", ""))
    if is_certificate_error(error):
        return False
    # A `credential_process` that exits with an error has usually failed to reach its own server.
    outages = (
        exceptions.ConnectionError,
        exceptions.HTTPClientError,
        exceptions.CredentialRetrievalError,
    )
    return isinstance(error, outages)
