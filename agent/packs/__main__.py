"""Copies the results of a job out of an agent's packs, for `trimast agent unpack`."""

import sys
import threading
from pathlib import Path

from trimast.agent.packs.format import PackKind
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.store import PackStore
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.ids import JobName
from trimast.model.strings import pluralize
from trimast.output.protocol import FileHeader, FileQuery
from trimast.output.staging import Staging


def unpack(packs: Path, target: Path) -> str:
    """Write the last attempt of each instance to a new directory, and return a summary."""
    reader = Reader(Sandboxes(packs), PackStore(packs.parent), threading.Lock())
    runs = sorted(reader.list_all(JobName(packs.name), None), key=lambda run: run.fence)
    if not runs:
        raise FileNotFoundError(f"{packs} has no packs; name a directory in WORK_DIR/packs")
    if target.exists():
        raise FileExistsError(f"{target} exists; name a new directory")
    target.mkdir(0o700, parents=True)
    staging = Staging(target, is_in_place=False)
    newest = {run.number: run for run in runs}
    for run in newest.values():
        for fields, chunks in reader.read(run, FileQuery("*", has_directories=True)):
            staging.write(FileHeader(run.number, run.attempt, run.fence, **fields), iter(chunks))
    staging.complete(broken=())
    if reader.store.find_damaged(JobName(packs.name), since=0):
        raise OSError("a pack is damaged, so instances may be missing; try another agent")
    summary = f"copied the last attempts of {pluralize(len(newest), 'instance')} to {target}"
    packed = (run.sealed for run in newest.values() if run.sealed is not None)
    if failed_count := sum(sealed.pack.kind is PackKind.FAILED for sealed in packed):
        summary += f"; {failed_count} did not succeed, and other agents may have later attempts"
    return summary


def main() -> None:
    packs, target = map(Path, sys.argv[1:])
    try:
        summary = unpack(packs.absolute(), target)
    except OSError as error:
        sys.exit(f"trimast: {error}")
    sys.stdout.write(f"{summary}\n")


if __name__ == "__main__":
    main()
