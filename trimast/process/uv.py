"""Finds uv, which resolves and builds the Python environments of jobs."""

import shutil


def find_uv() -> str:
    """Return the path of the uv that was installed with Trimast, or else of the one on PATH.

    Raises:
        FileNotFoundError: There is none. The message gives the remedy.
    """
    try:
        from uv import find_uv_bin

        return find_uv_bin()
    except ImportError, FileNotFoundError:
        program = shutil.which("uv")
    if program is None:
        raise FileNotFoundError("uv is not installed; add it to Trimast's Python: pip install uv")
    return program
