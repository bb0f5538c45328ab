"""Copies the results of a job out of an agent's packs, for `trimast agent unpack`."""

import sys
import threading
from pathlib import Path

from trimast.agent.packs.reader import Reader
from trimast.agent.packs.store import PackStore
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.ids import JobName
from trimast.output.protocol import FileHeader, FileQuery
from trimast.output.staging import Staging


def unpack(packs: Path, target: Path) -> int:
    """Write the last attempt of each instance to a new directory; return their number."""
    reader = Reader(Sandboxes(packs), PackStore(packs.parent), threading.Lock())
    runs = sorted(reader.list_all(JobName(packs.name), None), key=lambda run: run.fence)
    if not runs:
        raise FileNotFoundError(f"{packs} has no packs; name a directory in WORK_DIR/packs")
    target.mkdir(0o700)
    staging = Staging(target, is_in_place=False)
    newest = {run.number: run for run in runs}
    for run in newest.values():
        for fields, chunks in reader.read(run, FileQuery("*", has_directories=True)):
            staging.write(FileHeader(run.number, run.attempt, run.fence, **fields), iter(chunks))
    staging.complete(broken=())
    if reader.store.find_damaged(JobName(packs.name), since=0):
        raise OSError("a pack is damaged, so instances may be missing; try another agent")
    return len(newest)


def main() -> None:
    packs, target = map(Path, sys.argv[1:])
    try:
        count = unpack(packs.absolute(), target)
    except OSError as error:
        sys.exit(f"trimast: {error}")
    sys.stdout.write(f"copied the last attempts of {count} instances to {target}\n")


if __name__ == "__main__":
    main()
