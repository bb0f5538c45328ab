from trimast.auth.endorsement import derive_endorsement_key, endorse, identify_key, is_endorsed

KEY = derive_endorsement_key(b"of the cluster")
KEY_ID = identify_key(KEY)


def test_an_endorsement_holds_only_for_its_key_its_authorities_and_its_nonce() -> None:
    endorsement = endorse(KEY, b"ca", "nonce")
    assert is_endorsed(endorsement, KEY_ID, b"ca", "nonce")
    assert not is_endorsed(endorsement, KEY_ID, b"another ca", "nonce")
    assert not is_endorsed(endorsement, KEY_ID, b"ca", "another nonce")
    assert not is_endorsed(endorsement, KEY_ID, b"ceca", "non")
    assert not is_endorsed("", KEY_ID, b"ca", "nonce")
    foreign = endorse(derive_endorsement_key(b"of a stranger"), b"ca", "nonce")
    assert not is_endorsed(foreign, KEY_ID, b"ca", "nonce")
