"""Brings `output_hook.py` to the Pythons of the machine, which the agent must not change."""

import os
import threading
from pathlib import Path
from typing import Final

from trimast.agent.environments import output_hook
from trimast.process.durable_files import replace_file

HOOK_SOURCE: Final = Path(output_hook.__file__).read_bytes()
"""It is read at the start, since an upgrade can replace the files of a running agent."""


class HookDirectory:
    """A directory that all users can read, unlike the installation. Any thread may use it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._is_written = False

    def prepend_to(self, python_path: str) -> str:
        """Return a value of PYTHONPATH that also loads the hook. Raises OSError."""
        with self._lock:
            if not self._is_written:
                self._write()
                self._is_written = True
        return os.pathsep.join(filter(None, (str(self._path), python_path)))

    def _write(self) -> None:
        self._path.mkdir(exist_ok=True)
        self._path.chmod(0o755)
        draft = self._path / "draft"
        draft.touch()
        draft.chmod(0o644)  # Running tasks must be able to read the file as soon as it appears.
        replace_file(self._path / "sitecustomize.py", HOOK_SOURCE, draft=draft, sync=False)
