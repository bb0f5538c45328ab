"""The routes for the weights and quotas of roles, and for past resource usage."""

from collections.abc import Mapping
from datetime import date
from typing import Annotated

import msgspec
from msgspec import Struct

from trimast.master.api.errors import ApiError
from trimast.master.api.pages import ComputedListings, Listing
from trimast.master.api.router import SETTINGS_BYTES_MAX, Call, Count, route
from trimast.master.registry.cluster.roles import RoleSpec, change_from_fields
from trimast.master.registry.records import RoleRecord
from trimast.master.views.cluster.role_warnings import validate_guarantees, validate_names
from trimast.master.views.cluster.roles import RoleRow, role_rows
from trimast.master.views.cluster.usage import UsageBy, UsageRow, choose_period, usage_rows
from trimast.model.access import Verb
from trimast.model.framework import ROLE_SETTINGS, is_within_role
from trimast.model.jobs.rules import CLUSTER, NO_RULES, RULE_NAMES, JobRules
from trimast.model.units import DAY_MS
from trimast.process.clock import wall_ms


class Role(Struct, frozen=True):
    """A role. Its amounts include those of its descendants, and look like `cpus:8;mem:1024`.

    Attributes:
        name: The name. The names of its children start with this name and a slash.
        weight: Its relative share: weight 2 gets twice as much as weight 1.
        limit: The limit of its quota. Omitted resources are unlimited.
        guarantee: The resources that its quota guarantees.
        used: The resources of its tasks and executors.
        offered: The resources that are offered to its frameworks, or null from a follower.
        reserved: The resources that are reserved for it, whether used or not.
        consumed: The resources that count toward its limit, because they are used or reserved.
        frameworks: The number of its frameworks.
        waiting_jobs: The number of its jobs with waiting instances.
        set_by: The user who last changed its settings, or "".
        default: The defaults of its jobs, such as `cpus:1;time:4h`. The role `/` is the cluster.
        job_max: The maxima of each of its jobs.
        user_limit: The limit of each of its users.
    """

    name: str
    weight: float
    limit: str
    guarantee: str
    used: str
    offered: str | None
    reserved: str
    consumed: str
    frameworks: int
    waiting_jobs: int
    set_by: str
    default: str = "none"
    job_max: str = "none"
    user_limit: str = "none"


class RoleRoutes:
    def __init__(self) -> None:
        self._usage = ComputedListings[UsageRow](key=lambda row: "/" + "\t".join(row.group))

    @route("GET", "/v1/roles", Verb.VIEW)
    async def list_roles(self, call: Call, *, name: str = "") -> Listing[Role]:
        """List the roles that are configured or in use. Each role is followed by its descendants.

        Args:
            name: Only this role and its descendants.
        """
        rules = call.registry.job_rules
        rows = role_rows(call.registry, call.state)
        unlisted = rules.keys() - {row.settings.name for row in rows}
        return Listing(
            rows + [RoleRow(RoleRecord(scope)) for scope in unlisted],
            key=lambda row: row.settings.name.replace("/", " "),  # Names contain no spaces.
            row=lambda row: _describe(row, rules, knows_offers=call.state is not None),
            matches=lambda row: not name or is_within_role(row.settings.name, name),
        )

    @route("PUT", "/v1/roles/{name:.+}", Verb.ADMIN, body_bytes_max=SETTINGS_BYTES_MAX)
    async def set_role(self, call: Call, name: str, body: Annotated[str, RoleSpec]) -> None:
        """Change the weight, quota or rules of a role. Omitted settings stay unchanged.

        Args:
            name: The name of the role, such as eng/ml, or `/` for the rules of the whole cluster.
        """
        try:
            settings = msgspec.json.decode(body, type=dict)
        except (msgspec.DecodeError, RecursionError) as error:
            raise ApiError(400, f"the body is invalid: {error}") from None
        await _change(call, name, settings)

    @route("DELETE", "/v1/roles/{name:.+}", Verb.ADMIN)
    async def reset_role(self, call: Call, name: str) -> None:
        """Remove all settings of a role. Its frameworks and jobs keep running.

        Args:
            name: The name of the role, such as eng/ml.
        """
        settings: dict[str, object] = {} if name == CLUSTER else dict(ROLE_SETTINGS)
        settings |= dict.fromkeys(RULE_NAMES, "none")
        await _change(call, name, settings)

    @route("GET", "/v1/usage", Verb.VIEW)
    async def list_usage(
        self,
        call: Call,
        *,
        period_ms: Count = 7 * DAY_MS,
        first_date: date | None = None,
        last_date: date | None = None,
        by: tuple[UsageBy, ...] = (UsageBy.ROLE,),
    ) -> Listing[UsageRow]:
        """List the resources that tasks have requested in a period, ordered by name.

        Args:
            period_ms: The length of the period that ends now, at most 92 days. Its first day
                counts in full.
            first_date: The first day of the period, in UTC. It overrides `period_ms`. Beyond the
                last 92 days, the period must consist of whole months.
            last_date: The last day of the period, in UTC; by default, today.
            by: What to sum the usage by. Each role includes its descendants.
        """
        if len(set(by)) < len(by):
            raise ApiError(400, "by: each value may be given only once")
        now_ms = wall_ms()
        try:
            period = choose_period(
                call.registry.clock,
                now_ms,
                by,
                period_ms=period_ms,
                first_date=first_date,
                last_date=last_date,
            )
        except ValueError as error:
            raise ApiError(400, str(error)) from None
        rows = usage_rows(call.registry, period, now_ms, by)
        is_continued = bool(call.request.query.get("after"))
        return await self._usage.list((period, by), rows, is_continued=is_continued)


async def _change(call: Call, name: str, settings: dict[str, object]) -> None:
    try:
        command = change_from_fields(name, settings)
    except ValueError as error:
        raise ApiError(400, str(error)) from None
    problem = validate_names(call.registry, command) or validate_guarantees(call.registry, command)
    if problem is not None:
        raise ApiError(409, f"{problem}; to set it anyway, pass --force (`force` in the API)")
    await call.commit(command)


def _describe(row: RoleRow, rules: Mapping[str, JobRules], *, knows_offers: bool) -> Role:
    settings = row.settings
    own = rules.get(settings.name, NO_RULES)
    return Role(
        name=settings.name,
        weight=settings.weight_milli / 1000,
        limit=str(settings.limit),
        guarantee=str(settings.guarantee),
        used=str(row.allocated),
        offered=str(row.offered) if knows_offers else None,
        reserved=str(row.reserved),
        consumed=str(row.consumed),
        frameworks=len(row.all_frameworks),
        waiting_jobs=row.waiting_jobs,
        set_by=settings.set_by,
        default=str(own.default),
        job_max=str(own.job_max),
        user_limit=str(own.user_limit),
    )
