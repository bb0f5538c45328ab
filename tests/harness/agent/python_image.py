"""An image with a shell and just enough of the machine's Python to start it."""

import re
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tests.harness.agent.container_node import real_rules

_NAME: Final = "localhost/trimast-test-python:1"
_PYTHON: Final = "/usr/bin/python3"
_SHELL: Final = "/bin/sh"
_LIST_MODULES: Final = "import encodings, os; print(os.__file__, *encodings.__path__)"


@contextmanager
def build_python_image(variable: str) -> Iterator[str]:
    """Yield the name of an image whose environment has a variable, given as `NAME=VALUE`."""
    binaries = re.findall(r"/[^\s:]+", subprocess.getoutput(f"ldd {_PYTHON} {_SHELL}"))
    modules = subprocess.check_output([_PYTHON, "-c", _LIST_MODULES], text=True).split()
    podman = ["podman", *real_rules().args]
    with tempfile.NamedTemporaryFile() as file:
        with tarfile.open(file.name, "w", dereference=True) as archive:
            for path in {*binaries, *modules}:
                archive.add(path)
        subprocess.check_call([*podman, "import", f"--change=ENV {variable}", file.name, _NAME])
    try:
        yield _NAME
    finally:
        subprocess.check_call([*podman, "rmi", "--force", _NAME])
