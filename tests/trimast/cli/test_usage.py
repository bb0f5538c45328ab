"""`trimast usage` asks for the time and the groups that were given."""

from tests.trimast.cli.command import trimast
from tests.trimast.framework.fake_master import FakeMaster, run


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
