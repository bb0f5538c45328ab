"""One command about access of each kind."""

from typing import Final

from msgspec.structs import replace

from trimast.master.registry.access.auth import (
    AccessCommand,
    CreateAuthority,
    CreateToken,
    DeleteToken,
    EnrollIdentity,
    FinishRotation,
    GrantAccess,
    RecordAction,
    RevokeIdentity,
    RotateAuthority,
    SwitchAuthority,
)
from trimast.master.registry.access.sign_on_records import GroupGrant, Provider
from trimast.model.access import (
    AuthorityRecord,
    Grant,
    IdentityRecord,
    Level,
    TemplateTerms,
    TokenRecord,
)
from trimast.model.agent import AgentTraits
from trimast.model.attributes import Attribute
from trimast.model.identity import IdentityKind
from trimast.model.resources import Resources

AUTHORITY: Final = AuthorityRecord(b"certificate", b"sealed")
NEXT_AUTHORITY: Final = AuthorityRecord(b"next certificate", b"next sealed")
ADDRESSES: Final = "10.0.0.1:5053/10.0.0.1:5052/10.0.0.1:5050"
M1: Final = IdentityRecord(IdentityKind.MASTER, "m1", (b"key of m1",), ADDRESSES)
ALICE: Final = IdentityRecord(IdentityKind.USER, "alice", (b"key of alice",))
AGENT: Final = IdentityRecord(IdentityKind.AGENT, "S7", (b"key of S7",))
FOR_ALICE: Final = TokenRecord(b"for alice", IdentityKind.USER, "alice", 1, ends_at_ms=500)
FOUND: Final = CreateAuthority(AUTHORITY, (M1, ALICE), "alice", (FOR_ALICE,), ("vera",))
FOR_AGENTS: Final = TokenRecord(b"digest", IdentityKind.AGENT, "", 2, ends_at_ms=5_000)
TERMS: Final = TemplateTerms(b"id", b"sealed", ("masters:5050",), ("10.0.0.0/8",), spares=1, size=3)
SMALL: Final = AgentTraits("", Resources.of({"cpus": 1_000}), (Attribute("rack", "r1"),))
PROVIDER: Final = Provider("https://id.example", "trimast", "groups", "preferred_username")
VISION: Final = GroupGrant(Grant(Level.DEVELOPER, ("vision",)), has_same_account=True)

ACCESS_COMMANDS: Final[list[AccessCommand]] = [
    FOUND,
    CreateToken(replace(FOR_AGENTS, template=TERMS)),
    CreateToken(FOR_AGENTS),
    CreateToken(replace(FOR_AGENTS, trusted=SMALL)),
    CreateToken(replace(FOR_ALICE, digest=b"again", is_same_person=True)),
    EnrollIdentity(FOR_AGENTS.digest, AGENT),
    DeleteToken(FOR_AGENTS.digest),
    GrantAccess("bob", Grant(Level.DEVELOPER, ("team/*",), ("web",))),
    GrantAccess("bob", None),
    RevokeIdentity(IdentityKind.AGENT, "S7"),
    RotateAuthority(NEXT_AUTHORITY),
    SwitchAuthority(),
    FinishRotation(),
    RecordAction("transfer-leader m2"),
]
