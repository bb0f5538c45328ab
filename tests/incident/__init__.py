"""The incident drill: an operator repairs a real cluster with the documented commands."""

import pytest

pytest.register_assert_rewrite(*(f"{__name__}.{name}" for name in ("load", "monitoring", "site")))
