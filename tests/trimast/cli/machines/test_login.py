"""The messages of `trimast login`."""

from pathlib import Path

import pytest

from trimast.cli.machines.login import report_replaced_login


def test_nobody_is_advised_to_use_the_login_from_before_a_lockout(
    capsys: pytest.CaptureFixture[str],
) -> None:
    report_replaced_login("prod", Path("/logins/old"))
    message = capsys.readouterr().err
    assert "After a lockout, never use it again" in message
    assert message.endswith("export TRIMAST_IDENTITY=/logins/old\n")
