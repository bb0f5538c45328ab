"""Reads which version of the registry's rules a running master has adopted."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.master.recovery.data_directories import inspect_directory, registry_after

READ_TRIES: Final = 100


def read_rules_version(data_directory: Path) -> int:
    for _ in range(READ_TRIES):
        findings = inspect_directory(data_directory).findings
        assert findings.log is not None
        # The master may remove a snapshot while it is read.
        with suppress(FileNotFoundError):
            return registry_after(findings, findings.log.commit_index).rules_version
    raise AssertionError(f"the registry in {data_directory} cannot be read")
