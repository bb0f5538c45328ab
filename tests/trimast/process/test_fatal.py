"""Fatal errors terminate the process, others do not. Each case runs in a separate process."""

import subprocess
import sys

from trimast.process.fatal import FATAL_EXIT_CODE

PRELUDE = """
import asyncio
from trimast.process.fatal import *
from trimast.process.logs import set_up_logs
set_up_logs("info", as_json=False)

def fail(error):
    raise error
"""


def run(program: str) -> tuple[int, str]:
    done = subprocess.run(
        [sys.executable, "-c", PRELUDE + program], capture_output=True, text=True, timeout=60
    )
    return done.returncode, done.stderr


def test_a_fatal_error_is_logged_and_nothing_runs_after_it() -> None:
    code, said = run(
        "try:\n    abort_process('disk_failed', path='/x')\nfinally:\n    print('tidied')\n"
    )
    assert code == FATAL_EXIT_CODE
    assert "disk_failed path=/x" in said


def test_a_process_without_memory_still_reports_why_it_exits() -> None:
    code, said = run(
        """
import trimast.process.fatal
class FullLog:
    def critical(self, event, **fields):
        raise MemoryError
trimast.process.fatal.log = FullLog()
abort_process("log_failed")
"""
    )
    assert code == FATAL_EXIT_CODE
    assert "out of memory" in said


def test_an_exception_in_a_core_terminates_the_process() -> None:
    program = "try:\n    fail(KeyError(1))\nexcept KeyError as error:\n"
    code, said = run(program + "    abort_after_failure('event', error)")
    assert (code, "core_failed what=str" in said) == (FATAL_EXIT_CODE, True)
    assert "Traceback" in said


def test_a_failed_assert_in_a_callback_terminates_the_process() -> None:
    code, said = run(
        """
async def main():
    loop = asyncio.get_running_loop()
    make_failed_asserts_fatal(loop)
    loop.call_soon(fail, AssertionError("sum"))
    await asyncio.sleep(10)
asyncio.run(main())
"""
    )
    assert (code, "assertion_failed" in said) == (FATAL_EXIT_CODE, True)


def test_another_error_in_a_callback_is_logged_and_survived() -> None:
    code, said = run(
        """
async def main():
    loop = asyncio.get_running_loop()
    make_failed_asserts_fatal(loop)
    loop.call_soon(fail, ValueError("odd"))
    await asyncio.sleep(0.01)
asyncio.run(main())
"""
    )
    assert (code, "callback_failed" in said) == (0, True)


def test_a_failed_background_task_terminates_the_process() -> None:
    code, said = run(
        """
async def work():
    fail(ValueError("odd"))
async def main():
    task = start_critical_task(work())
    await asyncio.sleep(10)
asyncio.run(main())
"""
    )
    assert (code, "task_failed" in said) == (FATAL_EXIT_CODE, True)


def test_a_cancelled_background_task_does_not_terminate_the_process() -> None:
    code, _ = run(
        """
async def main():
    task = start_critical_task(asyncio.sleep(10))
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.sleep(0.01)
asyncio.run(main())
"""
    )
    assert code == 0
