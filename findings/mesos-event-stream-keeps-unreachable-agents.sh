#!/usr/bin/env bash
# Apache Mesos 1.11.0: who follows the event stream of the operator API (SUBSCRIBE) ends up with another cluster than
# who asks the same master for its state.
#
# 1. When an agent becomes unreachable, GET_AGENTS no longer lists it, but the stream has no AGENT_REMOVED. If the agent
#    ran no task, the stream has nothing at all about it.
# 2. FRAMEWORK_ADDED gives a connected framework an `unregistered_time`, of 1970. GET_FRAMEWORKS leaves the field out.
#    So its presence does not mean that a framework has ended.
#
# Seen:
#
#     unregistered_time in FRAMEWORK_ADDED: {'nanoseconds': 0}; in GET_FRAMEWORKS: None
#     agents in the stream's first event: 1; in GET_AGENTS after the loss: 0
#     events between the loss and the next framework: []
#
# Fails if it behaves in another way. Master and agent are those inside of PyPI's mesos.scheduler, the native driver.
# Needs Debian 12 on x86_64, python3 and micromamba, and the port 15077.
set -euo pipefail
folder=$(mktemp -d)
trap '[ -z "${mesos:-}" ] || kill -9 "$mesos"; rm -rf "$folder"' EXIT
cd "$folder"
mkdir -p unpacked lib modules/mesos
{
    micromamba create -qy -r root -p "$folder/env" -c conda-forge \
        python=2.7.15 openssl=1.0.2u libcurl=7.64.0 pip=20.1.1
    env/bin/pip install protobuf==3.17.3 six==1.17.0
    for name in scheduler interface; do # They have no setup.py, so pip stops after unpacking them.
        TMPDIR=$folder/unpacked env/bin/pip download --no-deps --no-clean --no-binary :all: -d unpacked \
            "mesos.$name===1.11.0.linux-x86_64" || true
    done
    apt-get download libsvn1 libapr1 libaprutil1 libutf8proc2 liblz4-1 libsasl2-2 libexpat1
} > install.log 2>&1 || { tail install.log; exit 1; }
cp -r $(find unpacked -path '*/dist-packages/mesos/*' -prune -type d) modules/mesos
touch modules/mesos/__init__.py
for package in *.deb; do dpkg-deb -x "$package" lib; done

cat > local.py <<'PYTHON'
import ctypes, os, time
from mesos.interface import Scheduler, mesos_pb2
from mesos.scheduler import MesosSchedulerDriver, _scheduler

driver = MesosSchedulerDriver(Scheduler(), mesos_pb2.FrameworkInfo(user="", name=""), "local")
while not os.path.exists("stop-agent"):
    time.sleep(0.1)
# process::terminate(UPID), with which an agent ends itself.
libprocess, agent = ctypes.CDLL(_scheduler.__file__), ctypes.create_string_buffer(1024)
libprocess._ZN7process4UPIDC1EPKc(agent, "slave(1)@127.0.0.1:15077")
libprocess._ZN7process9terminateERKNS_4UPIDEb(agent, True)
time.sleep(600)
PYTHON
LIBPROCESS_IP=127.0.0.1 LIBPROCESS_PORT=15077 MESOS_WORK_DIR=$folder/work MESOS_NUM_SLAVES=1 MESOS_LAUNCHER=posix \
    MESOS_LAUNCHER_DIR=$folder MESOS_AGENT_PING_TIMEOUT=1secs PYTHONPATH=modules \
    LD_LIBRARY_PATH=$folder/env/lib:$folder/lib/usr/lib/x86_64-linux-gnu:$folder/lib/lib/x86_64-linux-gnu \
    env/bin/python local.py > mesos.log 2>&1 &
mesos=$!
disown

python3 - <<'PYTHON'
import json
import re
import time
from contextlib import suppress
from pathlib import Path
from urllib.request import Request, urlopen

HEADERS = {"Content-Type": "application/json", "Accept": "application/json"}


def post(path, **call):
    return urlopen(Request(f"http://127.0.0.1:15077/master{path}", json.dumps(call).encode(), HEADERS), timeout=30)


def get(what):
    return json.load(post("/api/v1", type=f"GET_{what.upper()}"))[f"get_{what}"][what]


def wait_for_agents(count):
    for _ in range(300):
        with suppress(OSError):
            if len(get("agents")) == count:
                return
        time.sleep(0.1)
    raise SystemExit(Path("mesos.log").read_text()[-2000:])


def next_event():
    event = json.loads(stream.read(int(stream.readline())))
    return next_event() if event["type"] == "HEARTBEAT" else event


def add_framework():
    info = {"user": "nobody", "name": "watcher"}
    return post("/api/v1/scheduler", type="SUBSCRIBE", subscribe={"framework_info": info})


wait_for_agents(1)
stream = post("/api/v1", type="SUBSCRIBE")
at_first = next_event()["subscribed"]["get_state"]["get_agents"]["agents"]

first = add_framework()
added, [listed] = next_event()["framework_added"]["framework"], get("frameworks")
times = added.get("unregistered_time"), listed.get("unregistered_time")
print("unregistered_time in FRAMEWORK_ADDED: {}; in GET_FRAMEWORKS: {}".format(*times))
assert added["connected"] and times == ({"nanoseconds": 0}, None)

Path("stop-agent").touch()
wait_for_agents(0)
assert re.search("Marked agent .* unreachable", Path("mesos.log").read_text())
print(f"agents in the stream's first event: {len(at_first)}; in GET_AGENTS after the loss: {len(get('agents'))}")
second = add_framework()  # Events are in order, so its event comes after all about the agent.
between = list(iter(lambda: next_event()["type"], "FRAMEWORK_ADDED"))
print(f"events between the loss and the next framework: {between}")
assert (len(at_first), between) == (1, [])
PYTHON
echo "As found: the stream keeps an agent that the master no longer lists."
