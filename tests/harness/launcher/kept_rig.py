"""A real launcher below its keeper."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

from tests.harness.launcher.rig import Rig, await_that, is_alive


class KeptRig(Rig):
    """Starts keepers, each of which has a launcher.

    Attributes:
        launcher: Pid of the newest launcher.
    """

    launcher = 0

    def begin(self) -> None:
        self.run()
        self.launcher = self.connect()["pid"]

    def kill_launcher(self) -> None:
        os.kill(self.launcher, signal.SIGKILL)
        await_that(lambda: not is_alive(self.launcher))


def kept_rig(tmp_path: Path, root: str) -> Iterator[KeptRig]:
    rig = KeptRig(tmp_path, root=root, module="trimast.agent.launcher.keeper")
    rig.launcher = rig.connect()["pid"]
    yield rig
    rig.connect()
    rig.say(type="Shutdown")
    for process in rig.processes:
        assert process.wait(10) == 0
        process.communicate()
    assert rig.connection is not None
    rig.connection.close()
