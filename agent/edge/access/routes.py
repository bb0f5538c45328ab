"""The permission that each HTTP route of an agent needs."""

from typing import Final

from trimast.edge.access.http_access import Routes
from trimast.model.access import Verb

AGENT_ROUTES: Final = Routes(
    [
        ("/(health|ready|version)(/.*)?", "", None),
        ("/files/debug(/.*)?", "", Verb.VIEW),  # Lists only what the user may read.
        ("/(sandbox|jobs|files)/.*", "", Verb.LOGS),
        ("/(exec|attach)/.*", "", Verb.EXEC),
        # Calls that read files or run commands are checked by their handlers.
        ("/api/v1(/.*)?", "", Verb.VIEW),
        ("/(state|flags|help|metrics|containers|monitor|system|logging)(/.*)?", "", Verb.VIEW),
        ("/usage/.*|/isolation", "GET HEAD", Verb.VIEW),
        ("/audit(/check)?", "GET HEAD", Verb.OPERATE),
    ]
)
