"""Which masters hold a place, so that a template admits no other one."""

import asyncio

from msgspec.structs import replace

from tests.harness.registry.access_commands import FOR_AGENTS, FOUND, M1
from tests.harness.registry.story import Story
from trimast.master.auth.vacancy import STARTUP_MS, MasterCensus
from trimast.master.registry.access.auth import ConfirmMaster, CreateToken, EnrollIdentity
from trimast.master.registry.versions import AdoptRules
from trimast.master.server.peers import PeerDirectory, peers_from_text
from trimast.model.identity import IdentityKind
from trimast.model.ids import MasterId
from trimast.replication.membership import BLANK

NOWHERE = "127.0.0.1:1/127.0.0.1:1/127.0.0.1:1"


def list_present(story: Story, after_ms: int = 0) -> list[str]:
    """Return the census of m2, which has just become the leader and has seen no other master."""
    named = peers_from_text([f"m2={NOWHERE}"])
    census = MasterCensus(PeerDirectory(MasterId("m2"), named, lambda: BLANK))
    return asyncio.run(census.list_present(story.state, story.at_ms + after_ms))


def test_only_a_master_that_has_yet_to_start_holds_a_place_without_responding() -> None:
    story = Story()
    story.decide(AdoptRules(4))
    founder = replace(M1, addresses=NOWHERE)
    story.decide(replace(FOUND, identities=(founder,)))
    token = replace(FOR_AGENTS, kind=IdentityKind.MASTER)
    story.decide(CreateToken(token))
    for name in ("m2", "m3"):
        story.decide(
            EnrollIdentity(token.digest, replace(founder, name=name, keys=(name.encode(),)))
        )

    assert list_present(story) == ["m2", "m3"]
    assert list_present(story, STARTUP_MS) == ["m2"]
    story.decide(ConfirmMaster("m3"))
    assert list_present(story) == ["m2"]
