"""Starts a single master or agent with its own settings, and stops it after the test."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

READY_WITHIN_S = 30.0


@dataclass(frozen=True, slots=True)
class LoneProcess:
    process: psutil.Process
    ready_file: Path

    def told(self, name: str) -> str:
        """Wait for a field of the ready file, and return it."""
        end_s = time.monotonic() + READY_WITHIN_S
        while time.monotonic() < end_s:
            assert self.process.status() != psutil.STATUS_ZOMBIE, "it has ended"
            if self.ready_file.exists():
                value = json.loads(self.ready_file.read_text())[name]
                if value is not None:
                    return str(value)
            time.sleep(0.005)
        raise AssertionError(f"no {name} within {READY_WITHIN_S} s")


@contextmanager
def running_master(
    directory: Path,
    *settings: str,
    open_files_max: int | None = None,
    program: tuple[str, ...] = (),
    log: Path | None = None,
) -> Iterator[LoneProcess]:
    program = program or ("-m", "trimast.master")
    ports = ("--http-port", "0", "--grpc-port", "0", "--raft-port", "0")
    own = ("--data-dir", str(directory / "m1"), *ports)
    ready_file = directory / "master.json"
    with _running(
        program, ready_file, *own, *settings, open_files_max=open_files_max, log=log
    ) as master:
        yield master


@contextmanager
def running_agent(
    directory: Path, *settings: str, grpc: str, log: Path | None = None
) -> Iterator[LoneProcess]:
    connected = ("--masters", grpc, "--http-port", "0")
    own = (*connected, "--work-dir", str(directory / "a1"), "--resources", "cpus:1;mem:64")
    ready_file = directory / "agent.json"
    with _running(("-m", "trimast.agent"), ready_file, *own, *settings, log=log) as agent:
        yield agent


@contextmanager
def _running(
    program: tuple[str, ...],
    ready_file: Path,
    *settings: str,
    open_files_max: int | None = None,
    log: Path | None = None,
) -> Iterator[LoneProcess]:
    command = [sys.executable, *program, "--ready-file", str(ready_file), *settings]
    if open_files_max is not None:
        command = ["sh", "-c", f'ulimit -n {open_files_max}; exec "$@"', "sh", *command]
    with (
        (log or Path(os.devnull)).open("wb") as stderr,
        subprocess.Popen(command, stderr=stderr) as process,
    ):
        try:
            yield LoneProcess(psutil.Process(process.pid), ready_file)
        finally:
            process.terminate()
            try:
                process.wait(timeout=15)
            except subprocess.TimeoutExpired:
                process.kill()
                raise
