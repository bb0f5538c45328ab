"""Packs a worker with its input into an executable zip file, so that agents need no Trimast."""

import json
from collections.abc import Mapping, Sequence
from io import BytesIO
from pathlib import Path
from typing import Final
from zipfile import ZIP_DEFLATED, ZipFile

from trimast.jobs.engines import bootstrap
from trimast.jobs.environments.workers import WorkerSetup

ARCHIVE: Final = ".trimast-worker"
"""The name of the archive in the sandbox, which it shares with the files of the project."""
START: Final = (
    "import os, runpy; "
    f"runpy.run_path(os.environ['MESOS_SANDBOX'] + '/{ARCHIVE}', run_name='__main__')"
)
"""The Python program that runs the archive."""


def pack_worker(
    program: Path,
    files: Mapping[str, bytes],
    setup: WorkerSetup,
    caller_path: Sequence[str] = (),
    modules: Mapping[str, bootstrap.ModuleCopy] | None = None,
) -> bytes:
    """Return the archive of a worker.

    Args:
        program: A module whose function `main` takes the path of the archive.
        files: Further members of the archive, by name.
        caller_path: Directories of this machine from which a worker without a built environment
            may import. Only the first one takes precedence over the packages of its interpreter.
        modules: The result of `snapshot_modules`.
    """
    imports = {
        "import_paths": setup.import_paths,
        "project": setup.project,
        "caller_path": caller_path,
        "modules": modules or {},
    }
    data = BytesIO()
    with ZipFile(data, "w", ZIP_DEFLATED, compresslevel=1, strict_timestamps=False) as archive:
        archive.write(bootstrap.__file__, "__main__.py")
        archive.write(program, f"{bootstrap.WORKER_MODULE}.py")
        archive.writestr(bootstrap.IMPORTS, json.dumps(imports))
        for name, content in files.items():
            archive.writestr(name, content)
    return data.getvalue()
