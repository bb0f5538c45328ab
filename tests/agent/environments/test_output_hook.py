"""With the hook, an unbuffered Python succeeds only if its output is complete."""

import subprocess
import sys
import venv
from pathlib import Path
from random import Random

import pytest

from trimast.agent.environments import hook_loader, output_hook
from trimast.agent.environments.activation import join_paths
from trimast.agent.environments.hook_directory import HookDirectory

PIPE_OVERFLOW_BYTES = 4_000_000
WRITES = [
    "sys.stdout.write('x' * size)",
    "print('x' * size, end='')",
    "sys.stdout.buffer.write(array.array('H', b'x' * size))",
    "sys.stdout.buffer.writelines([b'', b'x' * size])",
    "os.dup2(1, 2); sys.stderr.write('x' * size)",
]


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("venv")
    venv.create(directory, symlinks=True)
    subprocess.run([directory / "bin/python", "-I", output_hook.__file__], check=True)
    return directory / "bin/python"


def make_command(python: Path, size: int, *statements: str) -> list[str]:
    imports = "import array, logging, os, resource, signal, sys, time"
    return [str(python), "-u", "-c", "; ".join([imports, f"size = {size}", *statements])]


def run_on_full_device(command: list[str]) -> bytes:
    """Return the stderr of a command whose stdout has no room."""
    with open("/dev/full", "wb") as device:
        return subprocess.run(command, stdout=device, stderr=subprocess.PIPE, check=True).stderr


@pytest.mark.parametrize("write", WRITES)
def test_output_that_does_not_fit_is_an_error(python: Path, write: str, tmp_path: Path) -> None:
    size = 2 * Random(write).randrange(1, 50_000)
    for room in (1, size - 1, size):
        limit = f"resource.setrlimit(resource.RLIMIT_FSIZE, ({room}, {room}))"
        with (tmp_path / "stdout").open("wb") as file:
            code = subprocess.call(make_command(python, size, limit, write), stdout=file)
        assert (code == 0) == (room == size)
        assert (tmp_path / "stdout").read_bytes() == b"x" * room


@pytest.mark.parametrize("write", WRITES)
def test_signals_do_not_shorten_the_output(python: Path, write: str) -> None:
    handle = "signal.signal(signal.SIGALRM, lambda *_: None)"
    start = "signal.setitimer(signal.ITIMER_REAL, 0.0005, 0.0005)"
    command = make_command(python, PIPE_OVERFLOW_BYTES, handle, start, write, "os._exit(0)")
    assert subprocess.check_output(command).count(b"x") == PIPE_OVERFLOW_BYTES


def test_a_nonblocking_pipe_gets_all_output(python: Path) -> None:
    wait = "import select; time.sleep = lambda _seconds: select.select([], [1], [])"
    nonblocking = "os.set_blocking(1, False)"
    command = make_command(python, PIPE_OVERFLOW_BYTES, wait, nonblocking, WRITES[0])
    assert len(subprocess.check_output(command)) == PIPE_OVERFLOW_BYTES


def test_a_nonblocking_pipe_that_nobody_reads_is_an_error(python: Path) -> None:
    redirect = "os.dup2(os.pipe2(os.O_NONBLOCK)[1], 1)"
    command = make_command(python, PIPE_OVERFLOW_BYTES, redirect, WRITES[0])
    result = subprocess.run(command, capture_output=True, check=False, timeout=60)
    assert result.returncode == 1
    assert b"BlockingIOError" in result.stderr


def test_logging_outlasts_a_brief_shortage(python: Path) -> None:
    recover = "time.sleep = lambda _seconds: os.dup2(2, 1)"
    log = "logging.basicConfig(stream=sys.stdout, format='%(message)s'); logging.error('whole')"
    assert run_on_full_device(make_command(python, 0, recover, log)) == b"whole\n"


def test_a_lasting_shortage_is_an_error_and_delays_only_one_write(python: Path) -> None:
    count = "time.sleep = lambda _seconds: os.write(2, b'\\0')"
    log = "logging.basicConfig(stream=sys.stdout); logging.error('one'); logging.error('two')"
    errors = run_on_full_device(make_command(python, 0, count, log))
    assert errors.count(b"No space left") == 2
    assert errors.count(b"\0") == output_hook.RETRIES_MAX


@pytest.mark.parametrize("customization", ["", "print('customized')"])
def test_the_directory_adds_only_the_hook(tmp_path: Path, customization: str) -> None:
    if customization:
        (tmp_path / "sitecustomize.py").write_text(customization)
    script = """import sys
print(sys.path, sys.modules.get("sitecustomize"))
print("write" in vars(sys.stdout.buffer))"""
    extended = join_paths(HookDirectory(tmp_path / "hook").provide(), str(tmp_path))
    plain, hooked = (
        subprocess.check_output(
            [sys.executable, "-uc", script], env={"PYTHONPATH": path}, stderr=subprocess.STDOUT
        ).splitlines()
        for path in (str(tmp_path), extended)
    )
    assert hooked == [*plain[:-1], b"True"]


def test_an_installed_hook_is_not_loaded_again(python: Path, tmp_path: Path) -> None:
    variables = {"PYTHONPATH": HookDirectory(tmp_path / "hook").provide()}
    command = make_command(python, 0, "print(*sys.modules)")
    modules = subprocess.check_output(command, env=variables, text=True).split()
    assert output_hook.MODULE_NAME in modules
    assert hook_loader.COPY_NAME not in modules


def test_a_class_can_adopt_the_method(python: Path) -> None:
    adopt = "type('Proxy', (), {'write': sys.stdout.buffer.write})().write(b'x')"
    assert subprocess.check_output(make_command(python, 0, adopt)) == b"x"


def test_a_destructor_can_print_while_python_exits(python: Path) -> None:
    keep = "os.kept = type('Kept', (), {'__del__': lambda _, out=sys.stdout: out.write('end')})()"
    assert subprocess.check_output(make_command(python, 0, keep)) == b"end"
