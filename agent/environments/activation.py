"""The variables with which a task and its health checks use a built environment."""

import os
from collections.abc import Mapping
from pathlib import Path

from msgspec import msgpack

from trimast.agent.sandbox.contents import Note, read_note, write_note
from trimast.model.value import Value


class Activation(Value):
    """The environment of one task. It is stored beside the sandbox, and so outlives the agent.

    Attributes:
        name: That of its directory in the cache of the user.
        venv, import_paths: Absolute paths.
    """

    name: str
    venv: str
    import_paths: tuple[str, ...]

    def apply(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return a task's variables with the environment activated."""
        activated = dict(variables)
        activated.pop("PYTHONHOME", None)
        activated["VIRTUAL_ENV"] = self.venv
        activated["TRIMAST_PYTHON"] = f"{self.venv}/bin/python"
        activated["PATH"] = join_paths(f"{self.venv}/bin", variables.get("PATH", ""))
        if self.import_paths:
            # They stand for an editable installation, which Python searches after PYTHONPATH.
            own_path = variables.get("PYTHONPATH", "")
            activated["PYTHONPATH"] = join_paths(own_path, *self.import_paths)
        return activated


def record_activation(sandbox: Path, activation: Activation) -> None:
    """Store the environment of a task. Raises OSError."""
    write_note(sandbox, Note.ENVIRONMENT, msgpack.encode(activation))


def read_activation(sandbox: Path) -> Activation | None:
    """Return the environment of a task, or None if it has no built one. Raises OSError."""
    return read_note(sandbox, Note.ENVIRONMENT, Activation)


def join_paths(*paths: str) -> str:
    """Return a search path without the empty values, which would mean the current directory."""
    return os.pathsep.join(filter(None, paths))
