"""The client of an OpenID provider.

Sources: OpenID Connect Core 1.0 and Discovery 1.0, RFC 8628 (device flow) and RFC 7636 (PKCE).
Nothing is cached, because sign-ons are rare, and so a provider may replace its keys at any time.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlencode, urlsplit
from urllib.request import getproxies, proxy_bypass

import aiohttp
import jwt
import msgspec

from trimast.master.registry.access.sign_on_records import Provider
from trimast.model.addresses import is_loopback

TIMEOUT_S: Final = 8.0
"""The limit for all requests of one sign-on. Clients wait only a little longer."""
RESPONSE_BYTES_MAX: Final = 1024 * 1024
CLOCK_SKEW_S: Final = 60
ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "EdDSA"),
)
"""Only asymmetric algorithms, since the keys of the provider are public."""


class ProviderUnavailable(Exception):
    """The provider does not respond, or not as the standards require."""


class SignOnRefused(Exception):
    """The provider has refused a request, or its token is not acceptable.

    Attributes:
        code: The error code of OAuth, or "".
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


@dataclass(frozen=True, slots=True)
class Person:
    """The verified statements of the provider about a user.

    Attributes:
        name, refresh_token: "" if the provider has sent none.
    """

    subject: str
    name: str
    groups: tuple[str, ...]
    refresh_token: str = field(repr=False)


class DeviceCode(msgspec.Struct, frozen=True):
    """The beginning of a device flow, as in RFC 8628.

    Attributes:
        device_code: The secret with which the client asks for the outcome.
        user_code: The code that the user enters.
        verification_uri: The page on which the user enters it.
        expires_in: The lifetime of both codes, in seconds.
        verification_uri_complete: A link that includes the code, or "".
        interval: The seconds between two requests for the outcome.
    """

    device_code: str
    user_code: str
    verification_uri: str
    expires_in: int
    verification_uri_complete: str = ""
    interval: int = 5


class _Metadata(msgspec.Struct):
    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    device_authorization_endpoint: str = ""
    scopes_supported: tuple[str, ...] = ("profile", "offline_access")


class _Tokens(msgspec.Struct):
    access_token: str
    id_token: str
    refresh_token: str = ""


class _Error(msgspec.Struct):
    error: str
    error_description: str = ""


@asynccontextmanager
async def connect(provider: Provider) -> AsyncIterator[ProviderClient]:
    """Discover the provider's endpoints. Raises ProviderUnavailable, also from within the block."""
    try:
        async with asyncio.timeout(TIMEOUT_S), aiohttp.ClientSession() as session:
            url = f"{provider.issuer.removesuffix('/')}/.well-known/openid-configuration"
            metadata = await _request(session, url, _Metadata)
            if metadata.issuer != provider.issuer:
                raise ProviderUnavailable(f"it calls itself {metadata.issuer!r:.200}")
            yield ProviderClient(provider, session, metadata)
    except (ProviderUnavailable, aiohttp.ClientError, OSError) as error:
        reason = str(error) or f"it has not responded within {TIMEOUT_S:g} s"
        raise ProviderUnavailable(
            f"the masters cannot use the sign-on provider {provider.issuer}: {reason}"
        ) from None


class ProviderClient:
    """The requests to a provider. All of them may raise SignOnRefused."""

    def __init__(
        self, provider: Provider, session: aiohttp.ClientSession, metadata: _Metadata
    ) -> None:
        self._provider = provider
        self._session = session
        self._metadata = metadata

    def _choose_scope(self, *more: str) -> str:
        # Some providers refuse a scope that they do not know.
        wanted = dict.fromkeys(["profile", "groups", self._provider.groups_claim, *more])
        known = [scope for scope in wanted if scope in self._metadata.scopes_supported]
        return " ".join(["openid", *known])

    def build_authorization_url(self) -> str:
        """Return the URL for a browser, which adds its redirect URI, state, nonce and challenge."""
        endpoint = self._metadata.authorization_endpoint
        _require_secure(endpoint)
        query = {
            "response_type": "code",
            "client_id": self._provider.client_id,
            "scope": self._choose_scope(),
        }
        separator = "&" if "?" in endpoint else "?"
        return f"{endpoint}{separator}{urlencode(query)}"

    async def begin_device_flow(self) -> DeviceCode:
        endpoint = self._metadata.device_authorization_endpoint
        if not endpoint:
            raise ProviderUnavailable("it does not offer the device flow; enable that there")
        scope = self._choose_scope("offline_access")
        form = {"client_id": self._provider.client_id, "scope": scope}
        return await _request(self._session, endpoint, DeviceCode, form=form)

    async def redeem(self, grant: Mapping[str, str], nonce: str | None = None) -> Person:
        """Exchange a device code, an authorization code or a refresh token for its person."""
        metadata = self._metadata
        form = {"client_id": self._provider.client_id, **grant}
        # The token request may use a refresh token up, so as little as possible comes after it.
        keys = await _request(self._session, metadata.jwks_uri, dict[str, Any])
        tokens = await _request(self._session, metadata.token_endpoint, _Tokens, form=form)
        claims = verify_id_token(tokens.id_token, keys, self._provider, nonce)
        if metadata.userinfo_endpoint:  # Many providers name the groups only there.
            userinfo = await _request(
                self._session,
                metadata.userinfo_endpoint,
                dict[str, Any],
                headers={"Authorization": f"Bearer {tokens.access_token}"},
            )
            if userinfo.get("sub") != claims["sub"]:
                raise SignOnRefused("the provider's userinfo is about another user than its token")
            claims |= userinfo
        groups = claims.get(self._provider.groups_claim) or []
        if not isinstance(groups, list):
            groups = [groups]
        return Person(
            subject=claims["sub"],
            name=str(claims.get(self._provider.name_claim) or ""),
            groups=tuple(sorted(set(map(str, groups)))),
            refresh_token=tokens.refresh_token,
        )


def verify_id_token(
    token: str, keys: dict[str, Any], provider: Provider, nonce: str | None
) -> dict[str, Any]:
    """Return the claims of an ID token, or raise SignOnRefused.

    Args:
        keys: The provider's JSON Web Key Set.
        nonce: The nonce that the token must have, or None if its flow has none.
    """
    try:
        key_set = jwt.PyJWKSet.from_dict(keys)
        key_id = jwt.get_unverified_header(token).get("kid")
        key = key_set.keys[0] if key_id is None else key_set[key_id]
        claims: dict[str, Any] = jwt.decode(
            token,
            key,
            algorithms=ALGORITHMS,
            audience=provider.client_id,
            issuer=provider.issuer,
            leeway=CLOCK_SKEW_S,
            options={"require": ["exp", "sub"]},
        )
        if claims.get("azp", provider.client_id) != provider.client_id:
            raise jwt.InvalidAudienceError
    except jwt.ExpiredSignatureError, jwt.ImmatureSignatureError:
        problem = "has expired, or is not valid yet; check the clocks of masters and provider"
    except jwt.InvalidAudienceError:
        problem = f"is for another client than {provider.client_id}"
    except jwt.InvalidIssuerError:
        problem = f"is from another issuer than {provider.issuer}"
    except KeyError, jwt.InvalidSignatureError:
        problem = f"is not signed with a key of {provider.issuer}"
    except jwt.PyJWTError as error:
        problem = f"is invalid: {error}"
    else:
        if nonce is None or claims.get("nonce") == nonce:
            return claims
        problem = "belongs to another sign-on; try again"
    raise SignOnRefused(f"the provider's ID token {problem}")


def _require_secure(url: str) -> None:
    try:
        parts = urlsplit(url)
    except ValueError:
        raise ProviderUnavailable(f"{url!r:.200} is not a URL") from None
    is_local = parts.scheme == "http" and is_loopback(parts.hostname or "")
    if parts.scheme != "https" and not is_local:
        raise ProviderUnavailable(f"{url!r:.200} must begin with https://")


async def _request[T](
    session: aiohttp.ClientSession,
    url: str,
    kind: type[T],
    *,
    form: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> T:
    """Return the JSON response to a GET request, or to a POST request with this form."""
    _require_secure(url)
    parts = urlsplit(url)
    # With `trust_env`, aiohttp would find the proxy, but also send the logins in ~/.netrc.
    proxy = None
    if parts.scheme == "https" and not proxy_bypass(parts.netloc):
        proxy = getproxies().get("https")
    method = "GET" if form is None else "POST"
    body = b""
    async with session.request(
        method, url, data=form, headers=headers, proxy=proxy, allow_redirects=False
    ) as response:
        async for chunk in response.content.iter_any():
            body += chunk
            if len(body) > RESPONSE_BYTES_MAX:
                raise ProviderUnavailable(f"the response of {url} is too large")
    try:
        if response.status == 200:
            return msgspec.json.decode(body, type=kind, strict=False)
        if response.status not in {400, 401, 403}:
            raise ProviderUnavailable(f"{url} responds with status {response.status}")
        refusal = msgspec.json.decode(body, type=_Error)
    except msgspec.DecodeError as error:
        raise ProviderUnavailable(f"{url} sends an invalid response: {error}") from None
    reason = f"{refusal.error}: {refusal.error_description}".removesuffix(": ")
    raise SignOnRefused(f"the sign-on provider refuses with {reason!r:.300}", refusal.error)
