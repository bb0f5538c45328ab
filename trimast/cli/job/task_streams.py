"""Connects this process to the standard streams of one attempt of a job.

The connections go directly to the agent, so a failover of the masters does not interrupt them.
"""

import os
import select
import time
from collections.abc import Callable
from contextlib import suppress
from threading import Event, Lock, Thread
from typing import Final

from trimast.cli.errors import Failed
from trimast.cli.job.repeated_output import RepeatedOutput
from trimast.cli.job.task_input import TaskInput
from trimast.model.ids import JOBS
from trimast.net.client.http_peer import HttpPeer
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.errors import AgentUnreachable, ReadError
from trimast.output.protocol import Attempts, Launch
from trimast.output.reader import Reader
from trimast.output.tail import Tail

FIRST_PAUSE_S: Final = 0.04
LONGEST_PAUSE_S: Final = 0.25
UNREACHABLE_AFTER_S: Final = 5.0


class InputFailed(Exception):
    """The task cannot get its complete input. The message gives the reason and the remedy."""


class TaskStreams:
    """Prints the output of a task as it is written, and forwards its input, in two threads.

    Args:
        job_index: Tells this job's task from one of an earlier job with the same name.
        pool: Keeps the connections for later requests. The caller closes it.
        repeated: What earlier attempts have written to stdout, or None to print everything.

    Attributes:
        connection_error: What to tell the user once the agent has been unreachable, or has refused,
            for a while.
    """

    def __init__(
        self,
        agent: HttpPeer,
        task_id: str,
        job_index: int,
        *,
        shows_output: bool,
        pool: ConnectionPool | None = None,
        repeated: RepeatedOutput | None = None,
    ) -> None:
        self._repeated = repeated
        self.task_id = task_id
        self.connection_error = ""
        self._launch = Launch(JOBS, task_id)
        self._pool = ConnectionPool()
        self._agent = AgentClient(agent, pool or self._pool)
        name, number, attempt = task_id.rsplit(".", 2)
        attempts = Attempts(name, job_index, [int(number)], int(attempt))
        self._reader = Reader(agent=self._agent, agent_id=agent.address, attempts=attempts)
        self._shows_output = shows_output
        self._outputs: dict[int, Tail] = {}
        self._input: TaskInput | None = None
        self._copying = Lock()
        self._printing = Lock()
        self._is_abandoned = False
        self._stop = Event()
        self._error: Exception | None = None

    @property
    def has_found_output(self) -> bool:
        return bool(self._outputs)

    def start(self, task_input: TaskInput | None) -> None:
        self._input = task_input
        if self._shows_output:
            self._start_thread(self._follow)
        if task_input is not None:
            self._start_thread(self._forward)

    def check(self) -> None:
        """Raise the error that has stopped a thread, such as InputFailed or BrokenPipeError."""
        if self._error is not None:
            raise self._error

    def stop(self) -> None:
        """Tell the threads to exit, without waiting for them."""
        self._stop.set()
        self._pool.close()
        if self._input is not None:
            self._input.release()

    def finish(self) -> str | None:
        """Print the rest of the output. Return an error if the output is incomplete."""
        self._stop.set()
        try:
            with self._copying:
                if isinstance(self._error, OSError):
                    raise self._error
                while self._copy_once():
                    pass
        except ReadError as error:
            if self._outputs or isinstance(error, AgentUnreachable):
                return f"the output may be incomplete: {error}"
        finally:
            self.stop()
        if missed := sum(output.missed_bytes for output in self._outputs.values()):
            return (
                f"the output is incomplete: the agent deleted {missed} bytes before they were "
                "read; write large results to a file, as with --output"
            )
        return None

    def finish_with(self, reader: Reader) -> str | None:
        """Repeat `finish` with another reader of this attempt, such as one that knows its store."""
        for output in self._outputs.values():
            output.reader = reader
        return self.finish()

    def _start_thread(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as error:  # `check` raises it in the main thread.
                self._error = error

        Thread(target=run, daemon=True).start()

    def _follow(self) -> None:
        version = ""
        pause_s = FIRST_PAUSE_S
        reached_s = time.monotonic()
        # Most tasks that finish quickly do so within the first pause, and need no blocking query.
        while not self._stop.wait(pause_s):
            try:
                latest = self._agent.wait_for_output(self._launch, seen=version)
                self._catch_up()
                version = latest
                pause_s = 0  # The next query blocks until something changes.
                reached_s = time.monotonic()
            except ReadError as error:  # The task has not started yet, or the agent is restarting.
                is_cut_off = isinstance(error, AgentUnreachable) or error.is_refused
                if not is_cut_off:
                    reached_s = time.monotonic()
                elif time.monotonic() - reached_s > UNREACHABLE_AFTER_S:
                    self._record_connection_error(error)
                pause_s = min(1.2 * pause_s or FIRST_PAUSE_S, LONGEST_PAUSE_S)

    def _record_connection_error(self, error: ReadError) -> None:
        """Keep the first error of an outage. A refusal replaces it, since waiting will not help."""
        if error.is_refused:
            self.connection_error = (
                f"input and output are refused, so this only waits for the job to finish: {error}"
            )
        elif not self.connection_error:
            self.connection_error = f"input and output are delayed: {error}"

    def _forward(self) -> None:
        def wait_for_output() -> None:
            """Keep a filter such as `cat` from writing faster than its output is read."""
            with suppress(ReadError):
                self._catch_up()

        assert self._input is not None
        try:
            self._input.forward(
                self._agent, f"/stdin/{self._launch.in_url}", self._stop, wait_for_output
            )
        except Failed as error:
            raise InputFailed(error.message) from None

    def _catch_up(self) -> None:
        with self._copying:
            while not self._stop.is_set() and self._copy_once():
                pass

    def _copy_once(self) -> bool:
        """Print the next chunk of each stream. Return whether there was one."""
        if not self._shows_output:
            return False
        outputs = self._outputs or {
            1: Tail(self._reader, "stdout", holds=True, skips_carried=self._repeated is None),
            2: Tail(self._reader, "stderr", holds=True, skips_carried=True),
        }
        has_copied = False
        for file, output in outputs.items():
            data = output.read()
            self._outputs = outputs  # Without a ReadError, the attempt has output.
            if data:
                has_copied = True
                self._print(file, data, output.carried_bytes)
        return has_copied

    def _print(self, file: int, data: bytes, carried_bytes: int) -> None:
        with self._printing:
            if self._is_abandoned:
                return
            if file == 1 and self._repeated is not None:
                data = self._repeated.select_new(data, carried_bytes)
            write_all(file, data)

    def abandon(self) -> None:
        """Print nothing more, even if a request that hangs returns while the next attempt runs."""
        with self._printing:
            self._is_abandoned = True
        self.stop()


def write_all(file: int, data: bytes) -> None:
    """Write without the buffers of `sys`, whose locks a daemon thread must not hold at exit."""
    left = memoryview(data)
    while left:
        try:
            left = left[os.write(file, left) :]
        except BlockingIOError:  # Another process has made the shared file non-blocking.
            select.select([], [file], [])
