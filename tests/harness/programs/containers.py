"""Builds the container image, and runs containers in a separate network."""

import os
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[3]
IMAGE: Final = "localhost/trimast-test-image"
PROGRAMS: Final = ("podman", "runc", "mmdebstrap", "micromamba", "iptables", "catatonit", "nsenter")
# Without privileges, a container cannot have higher limits than the tests themselves.
CONFIGURATION: Final = """
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1000:1000"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
"""
_BUILD: Final = """
import pathlib, sys
from deploy.release import build_base_image, build_image, download_dependencies
build_base_image()
download_dependencies(pathlib.Path(sys.argv[2]))
build_image(sys.argv[1], pathlib.Path(sys.argv[2]))
"""


def what_is_missing() -> str:
    """Return the reason why containers cannot be tested here; "" if they can."""
    if os.geteuid() != 0:
        return "only root can run containers in a network of their own"
    missing = [program for program in PROGRAMS if shutil.which(program) is None]
    if not Path("/usr/lib/podman/netavark").exists():
        missing.append("netavark")
    return f"there is no {', '.join(missing)}" if missing else ""


class Podman:
    """Runs podman with the configuration of a test.

    Args:
        directory: The directory for the configuration and for wheels.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        configuration = directory / "containers.conf"
        configuration.write_text(CONFIGURATION, encoding="utf-8")
        scripts = sysconfig.get_path("scripts")
        self._environment = {
            **os.environ,
            "CONTAINERS_CONF": str(configuration),
            "PATH": f"{scripts}:{os.environ['PATH']}",
            "TRIMAST_IMAGE": IMAGE,
        }
        del self._environment["SSL_CERT_FILE"]  # Unlike other tests, pip needs authorities.
        self._network: tuple[str, ...] = ()

    def run(
        self, *command: str, timeout_s: float = 100, check: bool = True, directory: Path = ROOT
    ) -> str:
        done = subprocess.run(
            [*self._network, *command],
            env=self._environment,
            cwd=directory,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def build(self) -> None:
        """Build the image as `make dist` does."""
        self.run(
            sys.executable, "-c", _BUILD, IMAGE, str(self._directory / "wheels"), timeout_s=800
        )

    @contextmanager
    def own_network(self) -> Iterator[None]:
        """Use a new network namespace, so that containers do not change the machine's network."""
        script = "ip link set lo up && echo ready && exec sleep infinity"
        holder = subprocess.Popen(["unshare", "-n", "sh", "-c", script], stdout=subprocess.PIPE)
        assert holder.stdout is not None
        with holder:
            assert holder.stdout.readline() == b"ready\n"
            self._network = ("nsenter", "-t", str(holder.pid), "-n")
            try:
                yield
            finally:
                self._network = ()
                holder.kill()
