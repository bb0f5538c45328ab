"""A well-behaved web server: after SIGTERM, it completes its pending requests and exits.

python polite_server.py PORT LIVES VERSION

It appends a line to the file LIVES when it begins to listen, and when it stops that.
"""

import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread


class Server(ThreadingHTTPServer):
    daemon_threads = False
    request_queue_size = 100


class Pages(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        time.sleep(0.02)
        self.send_response(200)
        self.send_header("Content-Length", "1")
        self.end_headers()
        self.wfile.write(sys.argv[3].encode())

    def log_message(self, *_params: object) -> None:
        pass


def note(event: str) -> None:
    with Path(sys.argv[2]).open("a", encoding="ascii") as lives:
        lives.write(f"{sys.argv[1]} {os.getpid()} {event} {time.monotonic()}\n")


if __name__ == "__main__":
    server = Server(("127.0.0.1", int(sys.argv[1])), Pages)
    note("began")
    signal.signal(signal.SIGTERM, lambda *_: Thread(target=server.shutdown).start())
    server.serve_forever(0.01)
    note("ended")
    server.server_close()
