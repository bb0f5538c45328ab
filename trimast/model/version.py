"""The version of Trimast, also for its packages: `pyproject.toml` reads it from here."""

from typing import Final

VERSION: Final = "3.0.0"
