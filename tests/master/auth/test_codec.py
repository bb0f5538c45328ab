"""Access in snapshots: what is written is read again."""

from msgspec.structs import replace

from tests.harness.registry.access_commands import (
    ACCESS_COMMANDS,
    AGENT,
    FOR_AGENTS,
    M1,
    NEXT_AUTHORITY,
    SMALL,
)
from trimast.master.registry.access.auth import RevokeIdentity, RotateAuthority
from trimast.master.registry.access.auth_state import AccessState
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks


def test_a_snapshot_contains_everything() -> None:
    state = AccessState()
    everything = [*ACCESS_COMMANDS, RotateAuthority(NEXT_AUTHORITY), RevokeIdentity(M1.kind, "m1")]
    for command in everything:
        command.change(state, 100)
    assert state.revoked_masters == M1.keys
    state.put_identity(replace(AGENT, trusted=SMALL))
    state.put_token(replace(FOR_AGENTS, trusted=SMALL), at_ms=100)
    state.revoked_users = {"carl": 5, "bob": 3}
    decoder = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(RegistryState(access=state))):
        decoder.take(chunk)
    assert decoder.state.access.copy() == state.copy()
