"""The settings that a server needs before its other imports. Import this module first.

Imports create many objects and little garbage, so the next garbage collection is delayed until
they are over. Each server then sets its own threshold.
"""

import gc
import os
from typing import Final

IMPORTED_OBJECTS_MAX: Final = 500_000
"""About three times the objects that the imports of a master create."""

gc.set_threshold(IMPORTED_OBJECTS_MAX)

# gRPC writes a line in its own format for each failed connection. Set the variable to see them.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
