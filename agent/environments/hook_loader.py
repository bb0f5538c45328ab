"""A `sitecustomize` that activates the copy of `output_hook.py` in its directory.

Every Python that inherits PYTHONPATH runs it, so it must also be valid in Python 2.
"""

import os
import sys

COPY_NAME = "_trimast_output_hook_copy"
_INSTALLED_NAME = "_trimast_output_hook"
_VERSION_MIN = (3, 6)

if __name__ == "sitecustomize":
    if sys.version_info >= _VERSION_MIN and _INSTALLED_NAME not in sys.modules:
        __import__(COPY_NAME).activate()
    # This module may have hidden one of the user or of the distribution.
    sys.path.remove(os.path.dirname(__file__))
    _loader = sys.modules.pop(__name__)  # Python 2 clears a module that has no reference.
    __import__(__name__)  # `site` ignores the ImportError for this name.
