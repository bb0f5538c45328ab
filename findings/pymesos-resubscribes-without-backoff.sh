#!/usr/bin/env bash
# pymesos 0.3.15: the scheduler driver subscribes again without a pause when a master turns it away.
#
# Its exponential backoff covers only connections that cannot be opened. After a 503, which a master sends while there
# is no leader, it connects again at once. It does the same after the event ERROR, which ends the subscription of a
# removed framework, and at which the driver of libmesos aborts. Seen within 3 s:
#
#     503: more than 20 subscriptions
#     ERROR: more than 20 subscriptions
#
# Fails if it behaves in another way. Needs micromamba and a C compiler; its HTTP parser needs Python 3.10 or earlier.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
micromamba create -qy -p "$directory/env" -c conda-forge python=3.9 pip >/dev/null
env/bin/pip install -q --disable-pip-version-check pymesos==0.3.15 http-parser==0.9.0
env/bin/python - <<'PYTHON'
import json
import logging
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from pymesos import MesosSchedulerDriver, Scheduler

logging.disable(logging.CRITICAL)
EVENT = json.dumps({"type": "ERROR", "error": {"message": "Framework has been removed"}}).encode()
RECORD = b"%d\n%s" % (len(EVENT), EVENT)
RESPONSES = {
    "503": b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 17\r\n\r\nNo leader elected",
    "ERROR": b"HTTP/1.1 200 OK\r\nMesos-Stream-Id: s\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n"
    % (len(RECORD), RECORD),
}


class Master(BaseHTTPRequestHandler):
    def do_POST(self):
        call = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.subscriptions += call["type"] == "SUBSCRIBE"
        if self.server.subscriptions > 20:
            self.server.enough.set()
        self.wfile.write(self.server.response)


for name, response in RESPONSES.items():
    master = HTTPServer(("127.0.0.1", 0), Master)
    master.response, master.subscriptions, master.enough = response, 0, threading.Event()
    threading.Thread(target=master.serve_forever, daemon=True).start()
    driver = MesosSchedulerDriver(Scheduler(), {"user": "u", "name": "n"}, f"127.0.0.1:{master.server_port}")
    driver.start()
    assert master.enough.wait(3), f"{name}: only {master.subscriptions} subscriptions"
    driver.stop(failover=True)
    driver.join()
    print(f"{name}: more than 20 subscriptions")
PYTHON
echo "As found: the driver does not back off."
