"""Installs and starts a real Mesos 1.11.0: `python -m tests.conformance.against_mesos.real_mesos`.

No package has the programs mesos-master and mesos-agent. But the native driver on PyPI, by the
developers of Mesos, has the code of both. Only two small programs are missing, which agents start
for each task; `inside_mesos/` has replacements. So what the executor of a command says is no
reference; all that masters and agents say is.
"""

import contextlib
import os
import platform
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import psutil

from trimast.local.lifecycle import free_ports

DIRECTORY: Final = Path(os.environ.get("REAL_MESOS") or Path(sys.prefix) / "mesos")
"""Holds the installation, 280 MB."""
VERSION: Final = "1.11.0"
ATTRIBUTES: Final = "rack:top;generation:3;slots:[1-2]"
"""Of its agent."""
START_WITHIN_S: Final = 40.0
_INSIDE: Final = Path(__file__).parent / "inside_mesos"
_AGENT_DIES_WITH: Final = "agent-dies"
"""Name of a file."""
_SYSTEM: Final = ("debian", "12", "x86_64")
_FROM_CONDA: Final = ("python=2.7.15", "openssl=1.0.2u", "libcurl=7.64.0", "pip=20.1.1")
_FROM_PYPI: Final = ("protobuf==3.17.3", "six==1.17.0")
_FROM_DEBIAN: Final = (
    *("libsvn1", "libapr1", "libaprutil1", "libutf8proc2", "liblz4-1", "libsasl2-2", "libexpat1"),
)


def find_missing() -> str:
    """Why this machine cannot run a real Mesos; "" if it can."""
    if (DIRECTORY / "ready").exists():
        return ""
    if shutil.which("micromamba") is None:
        return "a real Mesos needs micromamba, which installs its old Python"
    system = platform.freedesktop_os_release()
    if (system["ID"], system.get("VERSION_ID"), platform.machine()) != _SYSTEM:
        return "a real Mesos needs libraries of Debian 12 on x86_64"
    return ""


def install() -> None:
    """Takes a minute. Installs nothing into the system."""
    if (DIRECTORY / "ready").exists():
        return
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    (DIRECTORY / "debian").mkdir(parents=True)
    root, env = DIRECTORY / "mamba", DIRECTORY / "env"
    create = ("micromamba", "create", "-y", "-r", root, "-p", env, "-c", "conda-forge")
    _run(*create, *_FROM_CONDA)
    shutil.rmtree(root)
    pip = env / "bin" / "pip"
    _run(pip, "install", *_FROM_PYPI)
    for package in ("scheduler", "interface"):
        _unpack(pip, f"mesos.{package}==={VERSION}.linux-x86_64")
    (DIRECTORY / "python" / "mesos" / "__init__.py").touch()
    _run("apt-get", "download", *_FROM_DEBIAN, cwd=DIRECTORY / "debian")
    for package_file in (DIRECTORY / "debian").glob("*.deb"):
        _run("dpkg-deb", "-x", package_file, DIRECTORY / "debian")
    (DIRECTORY / "ready").touch()


class Cluster(NamedTuple):
    """The process that contains the master and the agents, which share one `host:port`."""

    address: str
    pid: int
    kill_agent: Callable[[], None]


@contextlib.contextmanager
def running(resources: str, log: Path, *, agents: int = 1, **flags: str) -> Iterator[Cluster]:
    """Run a master and its agents.

    Args:
        resources: of each agent, as in "cpus:2;mem:1024".
        log: receives the output of Mesos and of tasks.
        flags: of the master and the agents, as in `allocation_interval="20ms"`.
    """
    [port] = free_ports(1, Random())
    flags["num_slaves"] = str(agents)
    variables = {f"MESOS_{name.upper()}": value for name, value in flags.items()}
    with TemporaryDirectory(prefix="mesos-") as directory, log.open("wb") as output:
        process = subprocess.Popen(
            [DIRECTORY / "env" / "bin" / "python", _INSIDE / "cluster.py"],
            env={**_environment(Path(directory), resources, port), **variables},
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            address = f"127.0.0.1:{port}"
            _wait_until_it_serves(process, address, agents, log)
            yield Cluster(address, process.pid, (Path(directory) / _AGENT_DIES_WITH).touch)
        finally:
            _kill_with_descendants(process)


def _kill_with_descendants(process: subprocess.Popen[bytes]) -> None:
    """Kill executors too: they have their own sessions, and write to the work directory."""
    descendants = []
    if process.poll() is None:
        descendants = psutil.Process(process.pid).children(recursive=True)
        os.killpg(process.pid, signal.SIGKILL)
    for descendant in descendants:
        with contextlib.suppress(psutil.NoSuchProcess):
            descendant.kill()
    process.wait()


def _environment(directory: Path, resources: str, port: int) -> Mapping[str, str]:
    programs = directory / "programs"
    programs.mkdir()
    for name in ("containerizer", "executor"):
        program = programs / f"mesos-{name}"
        program.write_text(f"#!{sys.executable}\n" + (_INSIDE / f"{name}.py").read_text())
        program.chmod(0o755)
    debian = DIRECTORY / "debian"
    libraries = (
        DIRECTORY / "env/lib",
        *(debian / part / "x86_64-linux-gnu" for part in ("usr/lib", "lib")),
    )
    return {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(DIRECTORY / "python"),
        "LD_LIBRARY_PATH": ":".join(map(str, libraries)),
        "LIBPROCESS_IP": "127.0.0.1",
        "LIBPROCESS_PORT": str(port),
        "MESOS_WORK_DIR": str(directory / "work"),
        "AGENT_DIES_WITH": str(directory / _AGENT_DIES_WITH),
        "MESOS_AGENT_PING_TIMEOUT": "1secs",
        "MESOS_RESOURCES": resources,
        "MESOS_ATTRIBUTES": ATTRIBUTES,
        "MESOS_LAUNCHER_DIR": str(programs),
        "MESOS_LAUNCHER": "posix",
        "MESOS_ISOLATION": "posix/cpu,posix/mem",
    }


def _wait_until_it_serves(
    process: subprocess.Popen[bytes], address: str, agents: int, log: Path
) -> None:
    deadline_s = time.monotonic() + START_WITHIN_S
    while time.monotonic() < deadline_s and process.poll() is None:
        if _has_agents(address, agents):
            return
        time.sleep(0.1)
    raise AssertionError("Mesos does not start:\n" + log.read_text()[-2000:])


def _has_agents(address: str, count: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://{address}/metrics/snapshot", timeout=1) as response:
            metrics = response.read()
    except OSError:
        return False
    # Some metrics exist from the first allocation on.
    return b'"master/slaves_active":%d' % count in metrics and b"allocation_run_ms/max" in metrics


def _unpack(pip: Path, package: str) -> None:
    """The archives have no setup.py, so pip downloads and unpacks them, and then gives up."""
    with TemporaryDirectory() as directory:
        options = ("--no-deps", "--no-clean", "--no-binary", ":all:")
        subprocess.run(
            [str(pip), "download", *options, "-d", directory, package],
            env={**os.environ, "TMPDIR": directory},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            check=False,
        )
        for found in Path(directory).rglob("dist-packages/mesos"):
            shutil.copytree(found, DIRECTORY / "python" / "mesos", dirs_exist_ok=True)


def _run(*command: str | Path, cwd: Path | None = None) -> None:
    subprocess.run(command, cwd=cwd, stdout=subprocess.DEVNULL, check=True)


if __name__ == "__main__":
    install()
