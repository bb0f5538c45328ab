"""A custom executor that only needs Python: `an_executor.py REPORT`.

Appends what it was given to the file REPORT, one JSON document a line: first its environment, then
each event.
"""

import base64
import http.client
import json
import os
import sys
import time
import uuid
from collections.abc import Mapping

DETAILS = {
    "message": "all is well",
    "data": "aGVsbG8=",
    "healthy": True,
    "reason": "REASON_TASK_CHECK_STATUS_UPDATED",
    "labels": {"labels": [{"key": "said", "value": "this"}]},
    "check_status": {"type": "TCP", "tcp": {"succeeded": True}},
}
MEMORY = {"name": "mem", "type": "SCALAR", "scalar": {"value": 32}}
ADDRESS = {"network_infos": [{"ip_addresses": [{"ip_address": "10.0.0.9"}]}]}
LIMITED = {"reason": "REASON_CONTAINER_LIMITATION", "limitation": {"resources": [MEMORY]}}
LATER: dict[str, list[tuple[str, Mapping[str, object]]]] = {
    "addressed": [("RUNNING", {"container_status": ADDRESS, "healthy": True})],
    "limited": [("FAILED", LIMITED)],
    "wordy": [("FINISHED", {"data": base64.b64encode(bytes(300_000)).decode()})],
    "restless": [
        (state, {})
        for state in ("STARTING", "STARTING", "KILLING", "KILLING", "RUNNING", "FINISHED")
    ],
}
"""By task: statuses that follow RUNNING."""
report = open(sys.argv[1], "a")  # noqa: SIM115  # for as long as the process lives
address = os.environ["MESOS_AGENT_ENDPOINT"]
ids = {
    "framework_id": {"value": os.environ["MESOS_FRAMEWORK_ID"]},
    "executor_id": {"value": os.environ["MESOS_EXECUTOR_ID"]},
}


def note(document: object) -> None:
    report.write(json.dumps(document) + "\n")
    report.flush()


def call(kind: str, **fields: object) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection(address)
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    body = json.dumps({"type": kind, **ids, **fields})
    connection.request("POST", "/slave(1)/api/v1/executor", body, headers)
    return connection.getresponse()


def update(task_id: object, state: str, **more: object) -> None:
    status: dict[str, object] = {
        "task_id": task_id,
        "executor_id": ids["executor_id"],
        "state": state,
        "source": "SOURCE_EXECUTOR",
        "timestamp": time.time(),
        "uuid": base64.b64encode(uuid.uuid4().bytes).decode(),
        **more,
    }
    if task_id == {"value": "detailed"}:
        status |= DETAILS
    response = call("UPDATE", update={"status": status})
    note({"type": "answer", "status": response.status, "body": response.read().decode()})


given = {name: value for name, value in os.environ.items() if "MESOS" in name}
note({"type": "environment", **given})
stream = call("SUBSCRIBE", subscribe={})
note({"type": "answer", "status": stream.status, "headers": dict(stream.getheaders())})
while line := stream.readline():
    event = json.loads(stream.read(int(line)))
    note(event)
    match event["type"]:
        case "LAUNCH":
            task_id = event["launch"]["task"]["task_id"]
            update(task_id, "TASK_STARTING")
            update(task_id, "TASK_RUNNING")
            for state, more in LATER.get(task_id["value"], ()):
                update(task_id, f"TASK_{state}", **more)
        case "LAUNCH_GROUP":
            for task in event["launch_group"]["task_group"]["tasks"]:
                update(task["task_id"], "TASK_RUNNING")
        case "KILL":
            update(event["kill"]["task_id"], "TASK_KILLED")
        case "MESSAGE":
            call("MESSAGE", message={"data": event["message"]["data"]}).read()
        case "SHUTDOWN":
            break
        case _:
            pass
