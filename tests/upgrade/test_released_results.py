"""The results and checkpoints of earlier releases stay readable while they are converted.

Each archive has the sandboxes and checkpoints of two agents, from a local cluster of that release.
Never record them again. Nobody has fetched the array `parts`, and `fit` has failed after a save.
"""

import asyncio
import hashlib
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from tests.harness.agent.one_agent import welcomed_agent
from tests.harness.faults.power_cuts import power_cuts
from tests.harness.releases import RELEASES
from trimast.agent.migrations import SHELF, Conversion, move_checkpoints
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.store import PackStore
from trimast.agent.sandbox.sandboxes import Sandboxes, Stage
from trimast.model.ids import JobName
from trimast.output.protocol import FileQuery

RECORDED = Path(__file__).parent / "recorded"
pytestmark = pytest.mark.parametrize("version", RELEASES)


class Agent:
    """The files of an agent of this release, which has started after a reboot."""

    def __init__(self, work_dir):
        self.store = PackStore(work_dir / "packs")
        move_checkpoints(work_dir, self.store)
        self.store.open()
        self.boxes = Sandboxes(
            work_dir / "slaves", convert=lambda found: self.conversion.take_over(found)
        )
        self.conversion = Conversion(self.boxes, welcomed_agent().state)
        self.reader = Reader(self.boxes, self.store, threading.Lock(), self.conversion.convert)
        asyncio.run(self.boxes.recover(()))

    def convert(self):
        asyncio.run(self.conversion.run(lambda: 0))
        sealer = Sealer(self.store, self.reader.rotation)
        for job in map(JobName, ("parts", "fit")):
            records = self.boxes.list_records_of_job(job)
            sealer.seal(job, [record for record in records if record.stage is Stage.OPEN])

    def read(self):
        """Return the files of each attempt that the agent serves."""
        found = {}
        for job in map(JobName, ("parts", "fit")):
            for run in filter(lambda run: run.can_serve(), self.reader.list_all(job, None)):
                files = self.reader.read(run, FileQuery("*"))
                found[run.key.task_id] = {
                    fields["path"]: fields.get("link") or b"".join(data) for fields, data in files
                }
        return found


def list_expected(version, agent):
    def write_part(number):
        files = {"stdout": b"out %d\n" % number, "stderr": b"", "d/f": b"file %d\n" % number}
        files |= {"link": "d/f", "large": bytes(2_000_000), ".history": b"hidden\n"}
        if version != "1.2.0":
            del files[".history"]
        if number == 0:
            del files["large"]
        return files

    own = ["a1", "a2"].index(agent)
    expected = {f"parts.{n}.0": write_part(n) for n in (0, 1) if n == own or version == "2.1.0"}
    if agent == "a1":
        saved = {"ckpt/step": b"5\n", "ckpt/weights": bytes(100_000)}
        expected["fit.0.0"] = {"stdout": b"saved\n", "stderr": b"", **saved}
    return expected


@pytest.fixture
def machines(tmp_path, version):
    archive = RECORDED / f"results-{version}.tar.gz"
    subprocess.run(["tar", "-xzf", archive, "-C", tmp_path], check=True)
    return tmp_path


@pytest.mark.parametrize("name", ["a1", "a2"])
def test_results_are_whole_before_during_and_after_their_conversion(machines, version, name):
    expected = list_expected(version, name)
    with power_cuts(machines / name, is_synced=True) as cuts:
        agent = Agent(machines / name)
        assert agent.read() == expected
        agent.convert()
    assert not (machines / name / "slaves" / SHELF).exists()
    shutil.rmtree(machines / name / "slaves")
    assert Agent(machines / name).read() == expected
    for remains in cuts.remains:
        rebooted = Agent(remains)
        assert rebooted.read() == expected, remains
        rebooted.convert()
        assert rebooted.read() == expected, remains


def test_a_checkpoint_keeps_its_bytes(machines):
    store = Agent(machines / "a1").store
    [held] = store.list_checkpoints()
    assert hashlib.sha256(b"".join(store.read_checkpoint(held))).digest() == held.digest


def test_a_result_that_a_crash_has_damaged_is_not_sealed(machines):
    [file] = machines.glob("a1/slaves/*/frameworks/jobs/executors/parts.0.0/runs/[0-9]*/d/f")
    file.write_bytes(bytes(file.stat().st_size))
    agent = Agent(machines / "a1")
    agent.convert()
    assert "parts.0.0" not in agent.read()
