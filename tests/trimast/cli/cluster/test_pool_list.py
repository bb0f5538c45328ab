"""`trimast pool list`."""

import json

from tests.harness.clients.command import invoke
from tests.harness.clients.fake_master import FakeMaster, run
from trimast.cli.cluster.pools import COLUMNS


def test_json_has_the_settings_that_the_table_omits() -> None:
    pool = {**dict.fromkeys(COLUMNS, ""), "idle": "5m", "env": ["SBATCH_PARTITION"]}

    async def story() -> None:
        async with FakeMaster() as master:
            master.api.responses["GET /v1/pools"] = [pool]
            done = await invoke("pool", "list", "--json", "--master", master.http)
        assert json.loads(done.out) == [pool]

    run(story())
