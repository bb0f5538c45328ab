"""`trimast transfer-leader` prints the new leader, or the reason of a refusal."""

from tests.harness.clients.command import invoke
from tests.harness.clients.fake_master import FakeMaster, run
from trimast.net.server.http_server import json_error

TRANSFER = "POST /v1/leader/transfer"


def test_the_new_leader_is_printed() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.api.responses[TRANSFER] = lambda request: {"id": request.body["to"] or "m2"}
            anyone = await invoke("transfer-leader", "--master", master.http)
            chosen = await invoke("transfer-leader", "--to", "m3", "--master", master.http)
        assert (anyone.code, anyone.err) == (0, "m2 is the leader\n")
        assert (chosen.code, chosen.err) == (0, "m3 is the leader\n")

    run(story())


def test_a_refusal_says_why() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.api.responses[TRANSFER] = json_error(404, "there is no such master")
            result = await invoke("transfer-leader", "--to", "unknown", "--master", master.http)
        assert result.code == 1
        assert "trimast: there is no such master" in result.err

    run(story())
