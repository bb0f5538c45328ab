"""The routes of single sign-on: its settings, the device flow, and the flow of browsers."""

from typing import Annotated, Final

import msgspec
from msgspec import Struct

from trimast.auth.paths import DEVICE_CODES_PATH, DEVICE_LOGINS_PATH, SIGN_ON_PATH
from trimast.master.api.access.access_routes import GroupPermissions
from trimast.master.api.access.join_routes import Enrollment, JoinRoutes, RenewRequest
from trimast.master.api.access.sign_ons import SignOns
from trimast.master.api.errors import ApiError
from trimast.master.api.router import Body, Call, route
from trimast.master.auth import openid
from trimast.master.auth.certificates import BadSigningRequest, SigningRequest
from trimast.master.auth.http_credentials import digest_of_secret
from trimast.master.registry.access.sign_on import GrantGroup, LinkUser, SetProvider
from trimast.master.registry.access.sign_on_records import GroupGrant, Provider
from trimast.model.access import Grant, Verb, validate_granted_roles

GROUP_CHARS_MAX: Final = 256
_DEVICE_GRANT: Final = "urn:ietf:params:oauth:grant-type:device_code"

_Text = Annotated[str, msgspec.Meta(min_length=1, max_length=4_096)]
_Secret = Annotated[str, msgspec.Meta(min_length=32, max_length=128)]


class ProviderSettings(Body, frozen=True):
    """An OpenID provider.

    Attributes:
        issuer: Its issuer URL.
        client_id: The id of the cluster there, which is a public client.
        groups_claim: The claim with the groups of a user, in the ID token or in userinfo.
        name_claim: The claim with the name for a new user.
    """

    issuer: _Text
    client_id: _Text
    groups_claim: _Text = "groups"
    name_claim: _Text = "preferred_username"


class SignOnSettings(Struct, frozen=True):
    """The settings of single sign-on, none of which is a secret.

    Attributes:
        provider: The provider, or null if the cluster has none.
    """

    provider: ProviderSettings | None


class SubjectLink(Body, frozen=True):
    """The person at the provider to whom a user belongs.

    Attributes:
        subject: The claim `sub` of that person.
    """

    subject: _Text


class DeviceLogin(RenewRequest, frozen=True):
    """A request for the outcome of a device flow.

    Attributes:
        request: A certificate signing request in PEM format.
        device_code: The code from the beginning of the flow.
    """

    device_code: _Text


class DeviceOutcome(Struct, frozen=True):
    """The state of a device flow.

    Attributes:
        enrollment: The login, or null until the user has confirmed the code.
    """

    enrollment: Enrollment | None


class Authorization(Struct, frozen=True):
    """The page of the provider on which a browser signs on.

    Attributes:
        url: The browser adds `redirect_uri`, `state`, `nonce`, and the challenge of PKCE.
    """

    url: str


class BrowserLogin(Body, frozen=True):
    """A request to exchange an authorization code for a session.

    Attributes:
        code: The code with which the provider has sent the browser back.
        redirect_uri, nonce: As in the request to the provider.
        code_verifier: The verifier of PKCE.
        secret: A random secret for `Authorization: Bearer`.
    """

    code: _Text
    redirect_uri: _Text
    nonce: _Secret
    code_verifier: _Secret
    secret: _Secret


class SignOnRoutes(Struct, frozen=True):
    """The public routes propose nothing before the provider has vouched for the caller."""

    sign_ons: SignOns
    join_routes: JoinRoutes

    @route("GET", SIGN_ON_PATH, None, is_local=True)
    async def show_sign_on(self, call: Call) -> SignOnSettings:
        """Show the OpenID provider of the cluster."""
        provider = call.registry.access.provider
        if provider is None:
            return SignOnSettings(None)
        return SignOnSettings(ProviderSettings(**msgspec.structs.asdict(provider)))

    @route("PUT", SIGN_ON_PATH, Verb.ADMIN)
    async def set_provider(self, call: Call, body: ProviderSettings) -> None:
        """Set the OpenID provider, which must respond, and know the client."""
        provider = Provider(**msgspec.structs.asdict(body))
        try:
            async with openid.connect(provider) as client:
                client.build_authorization_url()
                await client.begin_device_flow()
        except openid.ProviderUnavailable as error:
            raise ApiError(400, f"issuer: {error}") from None
        except openid.SignOnRefused as error:
            raise ApiError(400, f"client_id: {error}; it must allow the device flow") from None
        await call.commit(SetProvider(provider))

    @route("DELETE", SIGN_ON_PATH, Verb.ADMIN)
    async def unset_provider(self, call: Call) -> None:
        """Turn single sign-on off. Existing logins last until they expire."""
        await call.commit(SetProvider(None))

    @route("PUT", f"{SIGN_ON_PATH}/users/{{user}}", Verb.ADMIN)
    async def link_user(self, call: Call, user: str, body: SubjectLink) -> None:
        """Let a person sign on as a new or existing user.

        Args:
            user: The name of the user.
        """
        await call.commit(LinkUser(user, body.subject))

    @route("PUT", "/v1/group-grants/{group}", Verb.ADMIN)
    async def grant_group(self, call: Call, group: str, body: GroupPermissions) -> None:
        """Replace the permissions of a group, which takes effect for its members at once.

        Args:
            group: The name of the group at the provider.
        """
        if len(group) > GROUP_CHARS_MAX or not group.isprintable():
            raise ApiError(400, f"group: must have at most {GROUP_CHARS_MAX} printable characters")
        if error := validate_granted_roles(body.roles):
            raise ApiError(400, f"roles: {error}")
        grant = Grant(body.level, body.roles, body.users, body.priority_max)
        await call.commit(GrantGroup(group, GroupGrant(grant, body.has_same_account)))

    @route("DELETE", "/v1/group-grants/{group}", Verb.ADMIN)
    async def remove_group_grant(self, call: Call, group: str) -> None:
        """Remove the permissions of a group.

        Args:
            group: The name of the group at the provider.
        """
        await call.commit(GrantGroup(group, None))

    @route("POST", DEVICE_CODES_PATH, None, is_repeatable=True)
    async def begin_device_flow(self, call: Call) -> openid.DeviceCode:
        """Get a code that the user confirms at the provider, as `trimast login` does."""
        async with (
            self.sign_ons.admit(call, is_beginning=True) as provider,
            openid.connect(provider) as client,
        ):
            return await client.begin_device_flow()

    @route("POST", DEVICE_LOGINS_PATH, None, is_repeatable=True)
    async def finish_device_flow(self, call: Call, body: DeviceLogin) -> DeviceOutcome:
        """Exchange a confirmed code for a certificate. After a 429, ask less often."""
        async with self.sign_ons.admit(call) as provider:
            try:
                signing = SigningRequest(body.request)
            except BadSigningRequest as error:
                raise ApiError(400, str(error)) from None
            key = signing.key_digest
            grant = {"grant_type": _DEVICE_GRANT, "device_code": body.device_code}
            try:
                if key not in call.registry.access.names_of_keys:  # Otherwise, this is a retry.
                    await self.sign_ons.sign_on(call, provider, grant, key, host=signing.host)
            except openid.SignOnRefused as error:
                if error.code == "authorization_pending":
                    return DeviceOutcome(None)
                if error.code == "slow_down":
                    raise ApiError(429, str(error)) from None
                raise
            return DeviceOutcome(self.join_routes.certify_known(signing))

    @route("POST", f"{SIGN_ON_PATH}/authorizations", None, is_repeatable=True)
    async def begin_browser_flow(self, call: Call) -> Authorization:
        """Get the page of the provider to which the web UI sends its user."""
        async with (
            self.sign_ons.admit(call, is_beginning=True) as provider,
            openid.connect(provider) as client,
        ):
            return Authorization(client.build_authorization_url())

    @route("POST", f"{SIGN_ON_PATH}/sessions", None, is_repeatable=True)
    async def finish_browser_flow(self, call: Call, body: BrowserLogin) -> None:
        """Exchange an authorization code for a session, which all masters accept."""
        digest = digest_of_secret(body.secret)
        if digest in call.registry.access.sessions:
            return  # A retry after a lost response.
        grant = {
            "grant_type": "authorization_code",
            "code": body.code,
            "redirect_uri": body.redirect_uri,
            "code_verifier": body.code_verifier,
        }
        async with self.sign_ons.admit(call) as provider:
            await self.sign_ons.sign_on(call, provider, grant, digest, nonce=body.nonce)
