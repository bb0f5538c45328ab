"""`trimast role ...` shows and changes the share of roles."""

from typing import Any

from protos.trimast.v1 import jobs_pb2, jobs_pb2_grpc
from tests.trimast.cli.command import trimast
from tests.trimast.framework.fake_master import FakeMaster, run


class _Roles(jobs_pb2_grpc.JobsServicer):
    def __init__(self) -> None:
        self.changes: list[jobs_pb2.SetRoleRequest] = []

    async def ListRoles(self, _request: Any, _context: Any) -> jobs_pb2.ListRolesReply:  # noqa: N802
        names = ("eng", "eng/ml")
        roles = [jobs_pb2.RoleRow(name=name, weight=2, limit="cpus:3") for name in names]
        return jobs_pb2.ListRolesReply(roles=roles)

    async def SetRole(  # noqa: N802
        self, request: jobs_pb2.SetRoleRequest, _context: Any
    ) -> jobs_pb2.SetRoleReply:
        self.changes.append(request)
        return jobs_pb2.SetRoleReply()


def test_roles_are_listed_as_a_tree() -> None:
    async def story() -> None:
        master = FakeMaster()
        master.jobs = _Roles()  # type: ignore[abstract]
        async with master:
            table = await trimast("role", "list", "--master", master.address)
            listed = await trimast("role", "list", "--master", master.address, "--json")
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
        master.jobs = roles = _Roles()  # type: ignore[abstract]
        async with master:
            where = ("--master", master.address)
            assert (await trimast("role", "set", "eng", "--limit", "cpus:3", *where)).code == 0
            assert (await trimast("role", "remove", "eng", *where)).code == 0
        assert roles.changes == [
            jobs_pb2.SetRoleRequest(name="eng", limit="cpus:3", force=False),
            jobs_pb2.SetRoleRequest(
                name="eng", weight="1", limit="none", guarantee="none", force=False
            ),
        ]

    run(story())


def test_use_is_listed() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            address = ("--master", master.address)
            result = await trimast("usage", "--since", "2d", "--by", "user", *address, "--json")
            wrong = await trimast("usage", "--since", "week", *address)
        numbers = {"cpu_hours": 48.0, "mem_gib_hours": 0.0, "gpu_hours": 0.0}
        assert result.document == [{"name": "user", **numbers}]
        assert wrong.code == 2
        assert "is not a valid duration (examples: 90s, 1h30m)" in wrong.err

    run(story())
