"""A cipher for masters that have no key file."""

from typing import Final

from trimast.auth.authority import Seal
from trimast.master.auth.secret_cipher import KEY_BYTES, SecretCipher

CIPHER: Final = SecretCipher(lambda: Seal(bytes(KEY_BYTES)), key_file=None, local_dir=None)
