"""A network namespace from which only chosen ports of loopback can be reached. It needs root."""

import ctypes
import select
import socket
import subprocess
from collections.abc import Iterable, Iterator
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from threading import Thread

CLONE_NEWNET = 0x40000000


@contextmanager
def behind_firewall(open_ports: Iterable[tuple[str, int]]) -> Iterator[Executor]:
    """Yield an executor whose functions, and their child processes, run behind the firewall."""
    # A network namespace belongs to a thread, so the relays stay outside of it.
    with ThreadPoolExecutor(1) as inside, ExitStack() as stack:
        inside.submit(enter_new_network).result()
        for address in open_ports:
            listener = stack.enter_context(inside.submit(socket.create_server, address).result())
            stack.callback(listener.shutdown, socket.SHUT_RDWR)  # This interrupts `accept`.
            Thread(target=_accept, args=(listener, address), daemon=True).start()
        yield inside


def enter_new_network() -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def _accept(listener: socket.socket, address: tuple[str, int]) -> None:
    with suppress(OSError):
        while True:
            client, _ = listener.accept()
            Thread(target=_relay, args=(client, address), daemon=True).start()


def _relay(client: socket.socket, address: tuple[str, int]) -> None:
    with client, suppress(OSError), socket.create_connection(address) as server:
        destinations = {client: server, server: client}
        while True:
            readable, _, _ = select.select([client, server], [], [])
            for source in readable:
                data = source.recv(65_536)
                if not data:
                    return
                destinations[source].sendall(data)
