"""Listings of masters, agents, frameworks, tasks and offers, as tables and JSON."""

from tests.harness.clients.command import invoke
from tests.harness.clients.fake_master import FakeMaster, a_row, run
from trimast.cli.cluster import frameworks
from trimast.master.views.rows import AgentRow, TaskRow
from trimast.net.client.responses import MachineRow, Secret


def test_masters_that_do_not_respond_are_listed_too() -> None:
    async def story() -> None:
        async with FakeMaster("m1") as one, FakeMaster("m2", leads=False) as two:
            async with FakeMaster("m3", leads=False) as three:
                one.peers, two.peers = [two, three], [one, three]
            result = await invoke("masters", "--master", two.http, "--json")
        assert result.code == 0
        told = [(row["id"], row["state"], row["leading"], row["term"]) for row in result.document]
        assert told == [
            ("m1", "leading", True, 3),
            ("m2", "following", False, 3),
            ("m3", "unreachable", False, None),
        ]
        assert {"commit_index", "applied_index", "grpc", "http"} <= set(result.document[0])

    run(story())


def test_masters_that_are_short_of_space_are_shown() -> None:
    async def story() -> None:
        async with FakeMaster("m1") as one, FakeMaster("m2", leads=False) as two:
            one.peers = [two]
            two.is_short_of_space = True
            result = await invoke("masters", "--master", one.http, "--json")
        assert [row["disk"] for row in result.document] == ["ok", "nearly full"]

    run(story())


def test_json_listings_have_the_columns_that_the_client_computes() -> None:
    secret = Secret(name="s", user="ann", role="", version=1, set_at_ms=0, set_by="ann")
    machine = MachineRow(id="p-1", stage="ready", since_ms=0, detail="")

    async def story() -> None:
        async with FakeMaster() as master:
            master.api.responses["GET /v1/secrets"] = [secret]
            master.api.responses["GET /v1/pools"] = [{"name": "p", "machines": [machine]}]
            secrets = await invoke("secret", "list", "--master", master.http, "--json")
            machines = await invoke("pool", "machines", "--master", master.http, "--json")
        assert secrets.document[0]["set_at"]
        assert machines.document[0]["since"]

    run(story())


def test_json_listings_are_arrays_of_objects_with_id_and_state() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.agents.append(a_row(AgentRow, id="a1", state="active", http="h:1"))
            row = dict.fromkeys(frameworks.COLUMNS, "") | {"id": "f1", "state": "active"}
            master.api.responses["GET /v1/frameworks"] = [row]
            master.tasks.append(
                a_row(TaskRow, id="t1", state="failed", framework_id="f1", exit_code=7)
            )
            row = dict.fromkeys(frameworks.OFFER_COLUMNS, "") | {"id": "o1", "state": "offered"}
            master.api.responses["GET /v1/offers"] = [row]
            for noun, first, state in (
                ("agents", "a1", "active"),
                ("frameworks", "f1", "active"),
                ("tasks", "t1", "failed"),
                ("offers", "o1", "offered"),
            ):
                result = await invoke(noun, "--master", master.http, "--json")
                assert result.code == 0
                assert [(row["id"], row["state"]) for row in result.document] == [(first, state)]
            tasks = await invoke("tasks", "--master", master.http, "--framework", "f2")
            ever = ("--completed", "--framework", "f2")
            tasks_ever = await invoke("tasks", "--master", master.http, *ever)
            table = await invoke("tasks", "--master", master.http)
            master.tasks[0]["gpus"] = "0,2"
            with_gpus = await invoke("tasks", "--master", master.http)
        none_now = "no current tasks match (--completed lists earlier ones)\n"
        assert (tasks.out, tasks.err) == ("", none_now)
        assert tasks_ever.err == "no tasks match\n"
        assert table.out.split()[:2] == ["id", "state"]
        assert "t1  failed" in table.out
        assert "gpus" not in table.out, "most clusters have none"
        assert "0,2" in with_gpus.out

    run(story())
