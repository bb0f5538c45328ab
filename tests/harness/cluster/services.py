"""A web server to run as a service, and clients that poll it."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Event, Thread

SERVER = Path(__file__).with_name("polite_server.py")


@contextmanager
def again_and_again(work: Callable[[], None], every_s: float) -> Iterator[None]:
    is_over = Event()

    def go_on() -> None:
        due_s = time.monotonic()
        while not is_over.wait(max(0, due_s - time.monotonic())):
            due_s += every_s
            work()

    thread = Thread(target=go_on)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
