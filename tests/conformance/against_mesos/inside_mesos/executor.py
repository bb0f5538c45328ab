"""Takes the place of `mesos-executor`, which runs tasks that are commands."""

import base64
import http.client
import json
import os
import signal
import subprocess
import threading
import time
import uuid
from typing import Any

agent, address = os.environ["MESOS_SLAVE_PID"].split("@")
ids = {
    "framework_id": {"value": os.environ["MESOS_FRAMEWORK_ID"]},
    "executor_id": {"value": os.environ["MESOS_EXECUTOR_ID"]},
}
headers = {"Content-Type": "application/json", "Accept": "application/json"}
processes: list[subprocess.Popen[bytes]] = []
killed = threading.Event()
ends: set[str] = set()
"""The uuid of the last status, once there is one."""


def call(kind: str, **fields: object) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection(address)
    body = json.dumps({"type": kind, **ids, **fields})
    connection.request("POST", f"/{agent}/api/v1/executor", body, headers)
    return connection.getresponse()


def update(task: dict[str, Any], state: str, **more: object) -> None:
    status = {
        "task_id": task["task_id"],
        "executor_id": ids["executor_id"],
        "state": f"TASK_{state}",
        "source": "SOURCE_EXECUTOR",
        "timestamp": time.time(),
        "uuid": base64.b64encode(uuid.uuid4().bytes).decode(),
        **more,
    }
    if state not in {"STARTING", "RUNNING"}:
        ends.add(status["uuid"])
    call("UPDATE", update={"status": status}).read()


def run(task: dict[str, Any]) -> None:
    update(task, "STARTING")
    command = task["command"]
    given = command.get("environment", {}).get("variables", [])
    argv = ["/bin/sh", "-c", command["value"]]
    if not command.get("shell", True):
        argv = [command["value"], *command.get("arguments", [])[1:]]
    env = os.environ | {variable["name"]: variable.get("value", "") for variable in given}
    process = subprocess.Popen(argv, env=env, start_new_session=True)
    processes.append(process)
    update(task, "RUNNING", **({"healthy": True} if "health_check" in task else {}))
    status = process.wait()
    state = "KILLED" if killed.is_set() else "FAILED" if status else "FINISHED"
    update(task, state, message=f"Command exited with status {status}")


stream = call("SUBSCRIBE", subscribe={})
while line := stream.readline():
    event = json.loads(stream.read(int(line)))
    if event["type"] == "LAUNCH":
        threading.Thread(target=run, args=[event["launch"]["task"]], daemon=True).start()
    elif event["type"] in {"KILL", "SHUTDOWN"} and processes:
        killed.set()
        os.killpg(processes[0].pid, signal.SIGTERM)
    elif event["type"] == "ACKNOWLEDGED" and event["acknowledged"]["uuid"] in ends:
        break
