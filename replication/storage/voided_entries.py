"""Stores which entries an operator has voided, because applying them hangs or crashes a replica.

The log treats such an entry as empty, and also sends it to other replicas like that. An index and
a term identify an entry on every replica (Ongaro, 2014, section 3.5). The log's files are not
rewritten, so an interruption loses nothing, and the entry remains for a bug report.
"""

from typing import Final

from trimast.replication.storage.checked_file import read_checked, write_checked
from trimast.replication.storage.files import Directory

VOIDED_FILE: Final = "voided"


def load_voided(directory: Directory) -> set[tuple[int, int]]:
    """Return the index and term of each voided entry. Raises `CheckedFileDamaged`."""
    if VOIDED_FILE not in directory.names():
        return set()
    return {(index, term) for index, term in read_checked(directory, VOIDED_FILE)["entries"]}


def void_entry(directory: Directory, *, index: int, term: int) -> None:
    """Durably add an entry. No replica may be running on the directory."""
    entries = load_voided(directory) | {(index, term)}
    write_checked(directory, VOIDED_FILE, {"entries": sorted(entries)})
