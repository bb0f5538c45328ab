"""The plain ways to do what Trimast does, without a scheduler, replication or checks."""

import os
import smtplib
import socket
import ssl
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from tests.bench.build_cluster import USER
from tests.bench.features.station import Interface, Station
from tests.harness.programs import mail_server
from trimast.auth.own_identity import OwnIdentity
from trimast.model.identity import IdentityKind, host_name_of
from trimast.model.units import MIB

_ONE_REQUEST: Final = """
import http.client, ssl, time
began_s = time.time()
context = ssl.create_default_context(cafile={authority!r})
connection = http.client.HTTPSConnection({address!r}, 5050, context=context)
connection.request("GET", "/health")
assert connection.getresponse().status == 200
print(time.time() - began_s)
"""


def time_pipe(station: Station, source: Path) -> float:
    """Return the seconds of `tar`, TLS through loopback, and `tar`, for a directory."""
    sender, receiver = (OwnIdentity(agent / "agent/identity") for agent in station.cluster.agents)
    contexts = sender.client_context(), receiver.server_context()
    target = station.new_directory()
    subprocess.run(["sync", "--file-system", target], check=True)

    def send(address: tuple[str, int]) -> None:
        name = host_name_of(IdentityKind.AGENT)
        with (
            subprocess.Popen(["tar", "-c", "."], cwd=source, stdout=subprocess.PIPE) as tar,
            contexts[0].wrap_socket(socket.create_connection(address), server_hostname=name) as tls,
        ):
            tls.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            assert tar.stdout is not None
            while chunk := os.read(tar.stdout.fileno(), MIB):
                tls.sendall(chunk)
            tls.unwrap()

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        began_s = time.monotonic()
        sent = pool.submit(send, listener.getsockname())
        with (
            subprocess.Popen(["tar", "-x"], cwd=target, stdin=subprocess.PIPE) as tar,
            contexts[1].wrap_socket(listener.accept()[0], server_side=True) as tls,
        ):
            assert tar.stdin is not None
            while chunk := tls.recv(MIB):
                tar.stdin.write(chunk)
            tls.unwrap()
        sent.result()
        assert tar.returncode == 0
        return time.monotonic() - began_s


def time_request(station: Station, interface: Interface) -> float:
    """Return the seconds of a trivial request with TLS, from the same kind of program."""
    if interface is Interface.HTTP:
        return station.http("/health").took_s
    joined = station.cluster.joined
    program = _ONE_REQUEST.format(
        authority=str(joined.directory / "users" / USER / "prod/ca.pem"),
        address=joined.address(station.cluster.masters[0]),
    )
    timing = station.run(sys.executable, "-P", "-c", program)
    return timing.took_s if interface is Interface.CLI else float(timing.output)


def time_xargs(station: Station, count: int) -> float:
    return station.run("sh", "-c", f"seq {count} | xargs -P2 -n1 /bin/true").took_s


def time_mails(server: mail_server.MailServer, authority: Path) -> float:
    """Return the seconds in which one connection sends the server's messages again."""
    began_s = time.monotonic()
    with smtplib.SMTP("127.0.0.1", urlsplit(server.url).port or 0) as smtp:
        smtp.starttls(context=ssl.create_default_context(cafile=authority))
        smtp.login(mail_server.USER, mail_server.PASSWORD)
        for message in list(server.messages):
            smtp.send_message(message)
    return time.monotonic() - began_s
