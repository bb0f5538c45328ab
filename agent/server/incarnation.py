"""Observes the machine to find the agent's incarnation, and keeps that in the work directory."""

import hashlib
import os
import secrets
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
from msgspec import DecodeError, json

from trimast.agent.core.incarnation import StoredIncarnation, next_incarnation
from trimast.agent.launcher.proc_stat import START_TICKS, boot_id, stat_of
from trimast.agent.server.work_dir import WorkDir
from trimast.model.agent import Incarnation
from trimast.process.durable_files import replace_file

log = structlog.get_logger()

_ID_BYTES: Final = 8
_MACHINE_FILES: Final = ("/sys/class/dmi/id/product_uuid", "/etc/machine-id")


def begin_incarnation(work_dir: WorkDir) -> Incarnation:
    """Return the incarnation of this start, and store it durably if it is a new one."""
    stored: StoredIncarnation | None = None
    # Without the journal, the agent has forgotten which launches it has started.
    if work_dir.journal.exists():
        with suppress(FileNotFoundError, DecodeError):
            stored = json.decode(work_dir.incarnation.read_bytes(), type=StoredIncarnation)
    current = next_incarnation(
        stored,
        _take_fingerprint(work_dir),
        machine=_identify_machine(work_dir),
        new_id=secrets.token_hex(_ID_BYTES),
    )
    if current != stored:
        try:
            draft = work_dir.incarnation.with_suffix(".new")
            replace_file(work_dir.incarnation, json.encode(current), draft=draft, sync=True)
        except OSError as error:
            # The next start then begins yet another incarnation, which is safe.
            log.warning("incarnation_not_stored", error=str(error))
    return current.incarnation


def _take_fingerprint(work_dir: WorkDir) -> str:
    """Identify the boot, the container, and this copy of the work directory."""
    namespace = os.stat("/proc/self/ns/pid").st_ino
    # The kernel reuses the numbers of namespaces, but their first processes start at other times.
    init = stat_of(1)
    init_ticks = 0 if init is None else int(init[START_TICKS])
    directory = work_dir.journal.parent.stat().st_ino
    return f"{boot_id()}/{namespace}/{init_ticks}/{directory}"


def _identify_machine(work_dir: WorkDir) -> str:
    """Return a hash, because machine-id(5) asks programs not to reveal the id itself."""
    digest = hashlib.blake2b(os.fsencode(work_dir.path), digest_size=_ID_BYTES)
    for path in _MACHINE_FILES:
        with suppress(OSError):
            digest.update(Path(path).read_bytes())
    return digest.hexdigest()
