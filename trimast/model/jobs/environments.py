"""The rules for a job's Python environment that clients, masters and agents share."""

import re
from typing import Final

NOT_WITH_IMAGE: Final = (
    "cannot be combined with `image`; install the packages in the image, or run `uv run` in it"
)
CONDA_DIRECTORY: Final = "conda"
"""The directory of an archive that has `CONDA_PACKAGES`, and the pins to install after them."""
CONDA_PACKAGES: Final = "packages.json"
_REQUEST_CHARS_MAX: Final = 200
_VERSION: Final = re.compile(r"[0-9]{1,2}(\.[0-9]{1,3}){1,2}")
_COMPARISON: Final = re.compile(r"([<>]=?|[=!~]=)[0-9][0-9a-z.*]{0,20}")


def validate_python_request(request: str) -> str | None:
    """Return an error unless this is a version or a range. uv would also take a program's path."""
    is_range = all(_COMPARISON.fullmatch(part.strip(" ")) for part in request.split(","))
    if len(request) <= _REQUEST_CHARS_MAX and (is_range or _VERSION.fullmatch(request)):
        return None
    return f"{request[:40]!r} is not a valid version of Python (examples: 3.12, >=3.11)"
