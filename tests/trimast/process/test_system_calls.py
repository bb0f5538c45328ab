"""Processes are started and signalled in the same way by every build of Python."""

import os
import signal
import sys
from collections.abc import Iterator

import pytest

from trimast.process.system_calls import pidfd_open, pidfd_send_signal, spawn_session


@pytest.fixture
def pipe() -> Iterator[tuple[int, int]]:
    ends = os.pipe()
    yield ends
    os.close(ends[0])


def test_a_program_leads_a_session_and_has_the_files_and_variables_it_was_given(
    pipe: tuple[int, int],
) -> None:
    out, into = pipe
    script = "import os; print(os.getsid(0) == os.getpid(), dict(os.environ)['A'])"
    arguments = [sys.executable, "-c", script]
    pid = spawn_session(sys.executable, arguments, {"A": "b=ü"}, files=(0, into))
    os.close(into)
    with open(out, encoding="utf-8", closefd=False) as file:
        assert file.read() == "True b=ü\n"
    assert os.waitpid(pid, 0)[1] == 0


def test_a_program_can_be_terminated_by_a_signal_that_we_ignore() -> None:
    before = signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        pid = spawn_session("/bin/sleep", ["sleep", "60"], {}, default_signals=[signal.SIGTERM])
    finally:
        signal.signal(signal.SIGTERM, before)
    handle = pidfd_open(pid)
    pidfd_send_signal(handle, signal.SIGTERM)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        pidfd_send_signal(handle, signal.SIGTERM)
    os.close(handle)
    with pytest.raises(ProcessLookupError):
        pidfd_open(pid)


def test_a_failed_start_raises_as_in_python_itself() -> None:
    with pytest.raises(FileNotFoundError, match="/no/such/program"):
        spawn_session("/no/such/program", [], {})
    with pytest.raises(ValueError, match="null byte"):
        spawn_session("/bin/true", ["true", "a\0b"], {})
