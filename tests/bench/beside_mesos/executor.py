"""A custom executor whose tasks finish as soon as they run. It needs only Python."""

import base64
import http.client
import json
import os
import time
import uuid

ADDRESS = os.environ["MESOS_AGENT_ENDPOINT"]
PATH = f"/{os.environ['MESOS_SLAVE_PID'].partition('@')[0]}/api/v1/executor"
IDS = {
    "framework_id": {"value": os.environ["MESOS_FRAMEWORK_ID"]},
    "executor_id": {"value": os.environ["MESOS_EXECUTOR_ID"]},
}
HEADERS = {"Content-Type": "application/json", "Accept": "application/json"}
if token := os.environ.get("MESOS_EXECUTOR_AUTHENTICATION_TOKEN"):
    HEADERS["Authorization"] = f"Bearer {token}"


def call(
    connection: http.client.HTTPConnection, kind: str, **fields: object
) -> http.client.HTTPResponse:
    connection.request("POST", PATH, json.dumps({"type": kind, **IDS, **fields}).encode(), HEADERS)
    return connection.getresponse()


def send_update(connection: http.client.HTTPConnection, task_id: object, state: str) -> None:
    status = {
        "task_id": task_id,
        "state": state,
        "source": "SOURCE_EXECUTOR",
        "timestamp": time.time(),
        "uuid": base64.b64encode(uuid.uuid4().bytes).decode(),
    }
    response = call(connection, "UPDATE", update={"status": status})
    body = response.read()
    assert response.status == 202, body


def main() -> None:
    stream = call(http.client.HTTPConnection(ADDRESS), "SUBSCRIBE", subscribe={})
    connection = http.client.HTTPConnection(ADDRESS)
    while length := stream.readline():
        event = json.loads(stream.read(int(length)))
        if event["type"] == "SHUTDOWN":
            return
        if event["type"] == "LAUNCH":
            task_id = event["launch"]["task"]["task_id"]
            send_update(connection, task_id, "TASK_RUNNING")
            send_update(connection, task_id, "TASK_FINISHED")


if __name__ == "__main__":
    main()
