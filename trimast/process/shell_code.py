"""Reads the shell programs that tasks get in their environment."""

from pathlib import Path
from typing import Final

MPI_GUARDS: Final = Path(__file__).with_name("mpi.sh")


def load_shell_code(*paths: Path) -> str:
    """Return these files without their comments and indentation, since each task carries them."""
    source = "".join(path.read_text(encoding="utf-8") for path in paths)
    lines = (line.strip() for line in source.splitlines())
    return "\n".join(line for line in lines if line and not line.startswith("#"))
