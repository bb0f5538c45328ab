"""`trimast role ...` shows and changes the share of roles."""

from tests.harness.clients.command import invoke
from tests.harness.clients.fake_master import FakeMaster, a_row, run
from trimast.master.api.cluster.role_routes import Role


def test_roles_are_listed_as_a_tree() -> None:
    async def story() -> None:
        master = FakeMaster()
        master.api.responses["GET /v1/roles"] = [
            a_row(Role, name=name, weight=2, limit="cpus:3") for name in ("eng", "eng/ml")
        ]
        async with master:
            table = await invoke("role", "list", "--master", master.http)
            listed = await invoke("role", "list", "--master", master.http, "--json")
        assert [line[:14] for line in table.out.splitlines()[1:]] == [
            "eng       2   ",
            "  eng/ml  2   ",
        ]
        assert [(row["name"], row["limit"]) for row in listed.document] == [
            ("eng", "cpus:3"),
            ("eng/ml", "cpus:3"),
        ]

    run(story())


def test_only_named_settings_are_changed() -> None:
    async def story() -> None:
        master = FakeMaster()
        master.api.responses |= {"PUT /v1/roles/eng": {}, "DELETE /v1/roles/eng": {}}
        async with master:
            where = ("--master", master.http)
            assert (await invoke("role", "set", "eng", "--limit", "cpus:3", *where)).code == 0
            assert (await invoke("role", "remove", "eng", *where)).code == 0
        requests = [sent for sent in master.api.received if sent.route != "GET /v1/status/master"]
        assert [request.body for request in requests] == [
            {"limit": "cpus:3", "force": False},
            None,  # The query for the grants, which this master fails.
            None,
        ]

    run(story())


def test_a_role_that_is_mistaken_for_a_user_gets_a_note() -> None:
    async def story() -> None:
        master = FakeMaster()
        grants = {"bob": {"roles": ["eng/bob"]}, "ann": {"roles": ["ann/*"]}}
        master.api.responses["GET /v1/access"] = {"grants": grants}
        note = "note: this sets the role bob, but the user bob uses eng/bob\n"
        async with master:
            for name, expected in {"bob": note, "ann": "", "eng": ""}.items():
                master.api.responses[f"PUT /v1/roles/{name}"] = {}
                result = await invoke("role", "set", name, "--weight=2", "--master", master.http)
                assert (result.code, result.err) == (0, expected)

    run(story())


def test_use_is_listed() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            numbers = {"cpu_hours": 48.0, "mem_gib_hours": 0.0, "gpu_hours": 0.0}
            master.api.responses["GET /v1/usage"] = [{"name": "user", **numbers}]
            address = ("--master", master.http)
            result = await invoke("usage", "--since", "2d", "--by", "user", *address, "--json")
            wrong = await invoke("usage", "--since", "week", *address)
        assert master.api.received[1].query.items() >= {("period_ms", "172800000"), ("by", "user")}
        assert result.document == [{"name": "user", **numbers}]
        assert wrong.code == 2
        assert "is not a valid duration (examples: 90s, 1h30m, 2:00:00)" in wrong.err

    run(story())


def test_the_usage_of_a_month_is_printed_as_csv() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            numbers = {"cpu_hours": 48.0, "mem_gib_hours": 0.0, "gpu_hours": 1.5}
            master.api.responses["GET /v1/usage"] = [{"group": ["=1+1", "cho"], **numbers}]
            options = ("--from=2026-12-01", "--to=2026-12-31", "--by=role,user", "--csv")
            result = await invoke("usage", *options, "--master", master.http)
        dates = {"first_date": "2026-12-01", "last_date": "2026-12-31"}
        assert master.api.received[1].query.items() >= dates.items()
        assert result.out == "role,user,cpu_hours,mem_gib_hours,gpu_hours\n'=1+1,cho,48.0,0.0,1.5\n"

    run(story())
