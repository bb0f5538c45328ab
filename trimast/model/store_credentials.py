"""The keys of a bucket, under the names of the environment variables that usually hold them."""

import re
from collections.abc import Mapping
from typing import Final

_OPTIONS: Final = {
    "s3": {
        "AWS_ACCESS_KEY_ID": "access_key_id",
        "AWS_SECRET_ACCESS_KEY": "secret_access_key",
        "AWS_DEFAULT_REGION": "region",
        "AWS_REGION": "region",
        "AWS_ENDPOINT": "endpoint",
        "AWS_ENDPOINT_URL": "endpoint",
        "AWS_ENDPOINT_URL_S3": "endpoint",
    },
    "gs": {"GOOGLE_SERVICE_ACCOUNT_KEY": "service_account_key"},
    "az": {
        "AZURE_STORAGE_ACCOUNT_NAME": "account_name",
        "AZURE_STORAGE_ACCOUNT_KEY": "account_key",
        "AZURE_STORAGE_SAS_KEY": "sas_key",
        "AZURE_STORAGE_ENDPOINT": "endpoint",
    },
}
"""The option of obstore for each variable, by scheme. A later variable overrides an earlier one."""
_KEYS: Final = frozenset({"secret_access_key", "service_account_key", "account_key", "sas_key"})


def parse_credentials(text: str) -> dict[str, str]:
    """Parse one `VARIABLE=value` per line, as in an environment file. Raises ValueError."""
    known = [variable for options in _OPTIONS.values() for variable in options]
    variables: dict[str, str] = {}
    for number, line in enumerate(map(str.strip, text.split("\n")), 1):
        if not line or line.startswith("#"):
            continue
        variable, _, value = line.removeprefix("export ").partition("=")
        variable = variable.strip().upper()
        value = _parse_value(value)
        if variable not in known or not value:
            # Do not quote the line: it may contain a secret.
            raise ValueError(
                f"line {number}: expected VARIABLE=value, with one of {', '.join(known)}"
            )
        variables[variable] = value
    if not variables:
        raise ValueError("the file has no variables")
    return variables


def _parse_value(text: str) -> str:
    """Return a value without its quotes and without a comment, which follows whitespace."""
    if quoted := re.fullmatch(r"""(["'])(.*?)\1(?:\s++#.*)?""", text.strip()):
        return quoted[2]
    return re.split(r"\s#", text, maxsplit=1)[0].strip().strip("\"'")


def select_options(url: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Return the options of obstore that these variables give for a store."""
    options = _OPTIONS.get(url.partition("://")[0], {})
    return {option: variables[name] for name, option in options.items() if variables.get(name)}


def extract_credentials(url: str, environment: Mapping[str, str]) -> str:
    """Return the lasting keys of a store in the format of `parse_credentials`, or ""."""
    is_temporary = url.startswith("s3://") and bool(environment.get("AWS_SESSION_TOKEN"))
    if is_temporary or _KEYS.isdisjoint(select_options(url, environment)):
        return ""
    names = filter(environment.get, _OPTIONS[url.partition("://")[0]])
    # The key of a Google service account is JSON, which may span lines.
    lines = (f"{name}={environment[name]}".replace("\n", " ") for name in names)
    return "\n".join(lines)
