"""The packs of an agent without its process, and its downloads of input."""

import tempfile
import threading
from contextlib import closing
from pathlib import Path

from trimast.agent.checkpoints.builder import CheckpointBuilder
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.store import PackStore
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.fetcher.input_spool import SpoolWriter, unpack_spool
from trimast.agent.sandbox.fetcher.job_inputs import InputDownload, split_input
from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.agent.sandbox.sandboxes import Sandboxes, Stage
from trimast.model.jobs.info import name_of_job
from trimast.model.jobs.results import JobInput
from trimast.net.client.http_peer import HasContext

ROOMY = Size(2**60, 2**60)


def create_reader(boxes: Sandboxes) -> Reader:
    """Return a reader whose packs are among the sandboxes. Each call is like a restart."""
    return Reader(boxes, PackStore(boxes.root / "packs"), threading.Lock())


def create_builder(root: Path, room: Size = ROOMY) -> CheckpointBuilder:
    store = PackStore(root)
    store.open()
    return CheckpointBuilder(store, lambda: room)


def seal(reader: Reader, *sandboxes: Path) -> None:
    """Seal sandboxes of one job together."""
    records = [record for record in map(reader.sandboxes.find_record, sandboxes) if record]
    Sealer(reader.store, reader.rotation).seal(name_of_job(records[0].key.task_id), records)
    assert [record.stage for record in records] == len(sandboxes) * [Stage.SEALED]


def download_input(wanted: JobInput, sandbox: Path, identity: HasContext | None = None) -> None:
    """Make one try, without a cache, for files of at most 100 bytes."""
    stop = StopFlag()
    with closing(SandboxTree(sandbox, None)) as tree:
        for numbers in split_input(wanted):
            with tempfile.TemporaryFile() as file:
                spool = SpoolWriter(file.fileno())
                InputDownload(wanted, numbers, spool, stop, 100, sandbox, identity).run()
                unpack_spool(file.fileno(), tree, f"inputs/{wanted.job}", stop)
