"""Prevents libraries from loading what servers do not need. Import this module first.

* structlog imports rich for coloured tracebacks: 3 MiB.

* aiohttp loads the system's CA certificates when it is imported: 2 MiB and 0.1 s. Code that
  connects to public servers, such as the fetcher, loads them itself.

Imports create many objects and little garbage, so this module also delays the next garbage
collection until they are over. Each server then sets its own threshold.
"""

import gc
import os
import sys
from types import ModuleType
from typing import Final, cast

IMPORTED_OBJECTS_MAX: Final = 500_000
"""About three times the objects that the imports of a master create."""

gc.set_threshold(IMPORTED_OBJECTS_MAX)

# gRPC writes a line in its own format for each failed connection. Set the variable to see them.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

# None makes Python report that there is no such module.
sys.modules.setdefault("rich", cast(ModuleType, None))

# OpenSSL reads the paths of CA certificates from these variables.
_CA_VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR")
_kept = {name: os.environ[name] for name in _CA_VARIABLES if name in os.environ}
os.environ.update(dict.fromkeys(_CA_VARIABLES, os.devnull))
try:
    import aiohttp  # noqa: F401
finally:
    for _name in _CA_VARIABLES:
        del os.environ[_name]
    os.environ.update(_kept)
