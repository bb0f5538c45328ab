from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from trimast.agent.config import AgentConfig

CONFIG = AgentConfig(masters=("127.0.0.1:5052",), work_dir=Path("w"))


@pytest.mark.parametrize(
    ("changed", "text"),
    [
        ({"masters": ()}, "masters must contain at least one"),
        ({"masters": ("localhost",)}, "masters: 'localhost' should be host:port"),
        ({"masters": ("h:0",)}, "masters: .* should be host:port"),
        ({"masters": ("h:70000",)}, "masters: .* should be host:port"),
        ({"http_port": -1}, "http_port must be between 0 and 65535"),
        (
            {"jsonp_origins": ("m1:5050",)},
            "jsonp_origins must contain origins such as http://10.0.0.1:5050",
        ),
        ({"resources": "cpus"}, "resources: resource 'cpus' has no name or no amount"),
        ({"gpus": "all"}, "gpus must be auto, none, or numbers like 0,2, not 'all'"),
        ({"gpus": "0", "resources": "gpus:2"}, "gpus lists fewer devices"),
        ({"attributes": "rack"}, "attributes: attribute 'rack' should look like"),
        ({"kill_grace_ms": -1}, "kill_grace_ms must be at least 0, not -1"),
        ({"link_timeout_ms": 99}, "link_timeout_ms must be at least 100"),
        ({"resend_max_ms": 5}, "resend_max_ms must be at least 10000, not 5"),
        ({"reconfiguration": "less"}, "reconfiguration must be one of equal, additive, any"),
        ({"recover": "no"}, "recover must be reconnect or cleanup, not 'no'"),
        ({"log_level": "loud"}, "log_level must be one of debug, info"),
        ({"journal_bytes_max": 1}, "journal_bytes_max must be at least 65536"),
    ],
)
def test_an_invalid_setting_is_named(changed: dict[str, Any], text: str) -> None:
    with pytest.raises(ValueError, match="^" + text.replace("(", r"\(")):
        replace(CONFIG, **changed)
