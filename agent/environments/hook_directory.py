"""Brings `output_hook.py` to the Pythons of the machine and of images, without changing them."""

import threading
from pathlib import Path
from typing import Final

from trimast.agent.environments import hook_loader, output_hook
from trimast.process.durable_files import replace_file

# These are read at the start, since an upgrade can replace the files of a running agent.
HOOK_SOURCE: Final = Path(output_hook.__file__).read_bytes()
_LOADER_SOURCE: Final = Path(hook_loader.__file__).read_bytes()


class HookDirectory:
    """A directory that all users can read, unlike the installation. Any thread may use it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._is_written = False

    def provide(self) -> str:
        """Return the entry of PYTHONPATH that loads the hook. Raises OSError."""
        with self._lock:
            if not self._is_written:
                self._path.mkdir(exist_ok=True)
                self._path.chmod(0o755)
                self._write(hook_loader.COPY_NAME, HOOK_SOURCE)
                self._write("sitecustomize", _LOADER_SOURCE)
                self._is_written = True
        return str(self._path)

    def _write(self, module: str, source: bytes) -> None:
        draft = self._path / "draft"
        draft.touch()
        draft.chmod(0o644)  # Running tasks must be able to read the file as soon as it appears.
        replace_file(self._path / f"{module}.py", source, draft=draft, sync=False)
