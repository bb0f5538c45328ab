"""`/quota` and `/weights` have the status codes and responses of Mesos 1.11.0."""

import json
from typing import Any

from tests.conformance.scenarios import Served
from tests.conformance.strict_client import Client, as_json

ONE: Any = {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0}}


def test_quota_can_be_set_and_removed(served: Served) -> None:
    async def story(client: Client) -> None:
        connection = await client.open(served.leader)

        async def ask(method: str, path: str, body: object = None) -> tuple[int, bytes]:
            data = b"" if body is None else as_json(body)
            response = await connection.ask(path, data, method=method)
            return response.status, response.body

        quota = {"role": "old/api", "guarantee": [ONE]}
        assert await ask("POST", "/quota", quota) == (200, b"")
        assert (await ask("POST", "/master/quota", quota))[0] == 400
        assert (await ask("POST", "/quota", []))[0] == 400
        status, listed = await ask("GET", "/quota")
        limits = {"cpus": {"value": 1.0}}
        assert (status, json.loads(listed)) == (
            200,
            {
                "infos": [quota],
                "configs": [{"role": "old/api", "guarantees": limits, "limits": limits}],
            },
        )
        assert await ask("DELETE", "/master/quota/old/api") == (200, b"")
        assert (await ask("DELETE", "/quota/old/api"))[0] == 400
        assert await ask("GET", "/quota") == (200, b"{}")
        response = await connection.ask("/quota", method="PUT")
        assert (response.status, response.headers["Allow"]) == (405, "GET, POST, DELETE")

    served.run(story)


def test_weights_can_be_changed(served: Served) -> None:
    async def story(client: Client) -> None:
        connection = await client.open(served.leader)

        async def put(weights: object) -> int:
            return (await connection.ask("/weights", as_json(weights), method="PUT")).status

        assert await put([{"role": "a", "weight": 2.5}, {"role": "b", "weight": 0}]) == 400
        assert await put({"role": "a", "weight": 2.5}) == 400
        assert await put([{"role": "a", "weight": 2.5}]) == 200
        response = await connection.ask("/weights", method="GET")
        assert json.loads(response.body) == [{"role": "a", "weight": 2.5}]
        assert await put([{"role": "a", "weight": 1}]) == 200
        assert (await connection.ask("/master/weights", method="GET")).body == b"[]"
        assert (await connection.ask("/weights", method="POST")).status == 405

    served.run(story)
