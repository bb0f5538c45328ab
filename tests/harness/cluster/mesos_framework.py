"""A framework on the v1 scheduler API of Mesos, which never launches a task twice."""

import json
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPException, HTTPResponse
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.harness.cluster.services import again_and_again
from tests.harness.conditions import eventually

_NEEDS: Final = {"cpus": 0.05, "mem": 32}
_TIMEOUT_S: Final = 20.0
"""A little more than the interval between heartbeats."""


class MesosFramework:
    """Subscribes again whenever its stream breaks.

    Attributes:
        states: The latest state of each task.
        subscriptions: The id that the framework has got at each subscription.
    """

    def __init__(self, url: str) -> None:
        self.states: dict[str, str] = {}
        self.subscriptions: list[str] = []
        self._url = f"{url}/api/v1/scheduler"
        self._stream_id = ""
        self._pending: deque[tuple[str, str]] = deque()
        self._last_message = ""
        self._is_stopping = False

    @contextmanager
    def connected(self) -> Iterator[None]:
        with again_and_again(self._follow_leader, every_s=0.5):
            try:
                yield
            finally:
                self._is_stopping = True

    def launch(self, name: str, command: str) -> None:
        self._pending.append((name, command))

    def wait_for(self, name: str, state: str) -> None:
        has_state = eventually(lambda: self.states.get(name) == state, within_s=120)
        assert has_state, f"{name} is not {state}: {self.states}; {self._last_message}"

    def _follow_leader(self) -> None:
        info: dict[str, Any] = {
            "name": "upgrade",
            "user": "",
            "checkpoint": True,
            "failover_timeout": 600,
        }
        if self.subscriptions:
            info["id"] = {"value": self.subscriptions[0]}
        try:
            with self._post("subscribe", framework_info=info) as stream:
                self._stream_id = stream.headers["Mesos-Stream-Id"]
                while not self._is_stopping and (length := stream.readline()):
                    self._on_event(json.loads(stream.read(int(length))))
        except HTTPError as error:
            with error:
                self._last_message = f"{error}: {error.read()!r}"
        except (OSError, HTTPException) as error:
            self._last_message = repr(error)

    def _on_event(self, event: dict[str, Any]) -> None:
        match event["type"]:
            case "SUBSCRIBED":
                self.subscriptions.append(event["subscribed"]["framework_id"]["value"])
            case "OFFERS":
                for offer in event["offers"]["offers"]:
                    self._on_offer(offer)
            case "UPDATE":
                self._on_update(event["update"]["status"])
            case "ERROR":
                self._last_message = event["error"]["message"]
            case _:
                pass

    def _on_offer(self, offer: dict[str, Any]) -> None:
        scalars = [resource for resource in offer["resources"] if "scalar" in resource]
        offered = {resource["name"]: resource["scalar"]["value"] for resource in scalars}
        has_room = all(offered.get(name, 0) >= amount for name, amount in _NEEDS.items())
        response = {"offer_ids": [offer["id"]], "filters": {"refuse_seconds": 1}}
        if not self._pending or not has_room:
            self._post("decline", **response).close()
            return
        name, command = self._pending.popleft()
        task = {
            "name": name,
            "task_id": {"value": name},
            "agent_id": offer["agent_id"],
            "command": {"value": command},
            "resources": [
                {"name": resource, "type": "SCALAR", "scalar": {"value": amount}}
                for resource, amount in _NEEDS.items()
            ],
        }
        launch = {"type": "LAUNCH", "launch": {"task_infos": [task]}}
        self._post("accept", operations=[launch], **response).close()

    def _on_update(self, status: dict[str, Any]) -> None:
        self.states[status["task_id"]["value"]] = status["state"]
        self._last_message = status.get("message", "")
        if "uuid" in status:
            fields = {key: status[key] for key in ("agent_id", "task_id", "uuid")}
            self._post("acknowledge", **fields).close()

    def _post(self, kind: str, **fields: object) -> HTTPResponse:
        call: dict[str, object] = {"type": kind.upper(), kind: fields}
        if self.subscriptions:
            call["framework_id"] = {"value": self.subscriptions[0]}
        headers = {"Content-Type": "application/json", "Accept": "application/json"}
        if kind != "subscribe":
            headers["Mesos-Stream-Id"] = self._stream_id
        request = Request(self._url, json.dumps(call).encode(), headers)
        response: HTTPResponse = urlopen(request, timeout=_TIMEOUT_S)
        return response
