"""The permission that each HTTP route of a master needs."""

from typing import Final

from trimast.edge.access.http_access import Routes
from trimast.edge.tls.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.model.access import Verb

MASTER_ROUTES: Final = Routes(
    [
        (f"{AUTHORITY_PATH}|{JOIN_PATH}|{RENEW_PATH}", "", None),
        ("/(health|ready|version|redirect|openapi)(/.*)?", "", None),
        ("/api/v1/scheduler(/.*)?", "", Verb.RUN),
        # The operator API also has commands. The leader checks them: see `permissions.py`.
        ("/api/v1(/.*)?", "", Verb.VIEW),
        ("/jobs", "POST", Verb.RUN),
        ("/jobs/[^/]+", "PUT DELETE", Verb.CONTROL),
        ("/jobs(/.*)?", "GET HEAD", Verb.VIEW),
        ("/v1/services?(/.*)?|/v2/apps/?", "GET HEAD", Verb.VIEW),
        ("/roles/.+", "PUT DELETE", Verb.ADMIN),
        ("/(un)?reserve(/.*)?", "", Verb.CONTROL),
        ("/((create|destroy)-volumes|teardown)(/.*)?", "", Verb.CONTROL),
        ("/(quota|weights)(/.*)?", "POST PUT DELETE", Verb.ADMIN),
        ("/(quota|weights)(/.*)?", "", Verb.VIEW),
        ("/(maintenance|logging)(/.*)?", "GET HEAD", Verb.VIEW),
        ("/(maintenance|machine|logging)(/.*)?", "", Verb.OPERATE),
        ("/(state|state-summary|slaves|frameworks|tasks|roles)(/.*)?", "", Verb.VIEW),
        ("/(flags|help|metrics|files|system)(/.*)?", "", Verb.VIEW),
        # The web UI. Its queries are authorized by their handlers.
        ("/|/page/.*|/watch|/download", "GET HEAD", Verb.VIEW),
    ]
)
