"""`trimast grant` points out names that the cluster does not know."""

from tests.harness.clients.command import invoke
from tests.harness.clients.fake_master import FakeMaster, run


def test_a_grant_for_an_unknown_user_gets_a_note() -> None:
    async def story() -> None:
        master = FakeMaster()
        access = {"identities": [{"name": "bob"}], "tokens": [{"name": "ann"}]}
        master.api.responses["GET /v1/access"] = access
        note = "note: bbo has no login or token yet; see: trimast access\n"
        async with master:
            for user, expected in {"bbo": note, "bob": "", "ann": ""}.items():
                master.api.responses[f"PUT /v1/grants/{user}"] = {}
                result = await invoke("grant", user, "developer", "--master", master.http)
                assert (result.code, result.err) == (0, expected)
            del master.api.responses["GET /v1/access"]
            result = await invoke("grant", "bbo", "developer", "--master", master.http)
            assert (result.code, result.err) == (0, "")

    run(story())
