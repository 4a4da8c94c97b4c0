"""The OpenID Connect client, which asks the identity provider who a person is.

`Forbidden` means that the provider refused the person or sent an invalid token. `Unavailable` means that it is down or
misconfigured, which says nothing about the person. Errors keep only the leading code of the provider's description,
because the rest may quote a token.

Authlib builds the requests and validates the claims. Its HTTP client is not used, because it has no size limit.
"""

import asyncio
import re
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cached_property
from http import HTTPStatus
from typing import Any

import httpx2
import msgspec
from authlib.integrations.httpx_client import OAuth2ClientAuth
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from authlib.oidc.core import CodeIDToken, RefreshIDToken
from joserfc import jwt
from joserfc.errors import ClaimError, JoseError
from joserfc.jwk import KeySet
from joserfc.jws import JWSRegistry
from msgspec import Struct, structs

from cortex.base.system.http_client import open_client, read_body
from cortex.base.urls import is_loopback_url
from cortex.errors import CortexError, Forbidden, TooLarge, Unavailable
from cortex.settings.table import Settings
from cortex.settings.value_types import is_secure_url
from cortex.trust.access import grants

PROVIDER_SECONDS = 10
DISCOVERY_CACHE_SECONDS = 300
CLOCK_SKEW_SECONDS = 60
RESPONSE_BYTES_MAX = 1 << 20
NAME_CHARS_MAX = 100
SUBJECT_CHARS_MAX = 255  # OpenID Connect Core, section 2
GOOGLE_ISSUER = "https://accounts.google.com"

# Only public-key signatures, whatever the provider advertises.
_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "Ed25519")
_INVALID_JWT = "the identity provider's ID token is invalid"
_CLIENT_HINT = "check oidc.client_id, oidc.client_secret and the client's settings at the provider"
# The errors that are not about the person, with their hints. Providers use many different codes for a refusal.
_FAULT_HINTS = {
    "invalid_client": _CLIENT_HINT,
    "invalid_request": _CLIENT_HINT,
    "unauthorized_client": _CLIENT_HINT,
    "unsupported_grant_type": _CLIENT_HINT,
    "unsupported_response_type": _CLIENT_HINT,
    "invalid_scope": "set oidc.scopes to the scopes that the provider allows for this client",
    "server_error": "try again later",
    "temporarily_unavailable": "try again later",
}
# Such as AADSTS50057 from Entra, or MSIS9615 from AD FS.
_VENDOR_CODE = re.compile(r"[A-Z][A-Z0-9]{1,9}[0-9]{3,8}[A-Z]?\b")

Claims = dict[str, Any]


class Identity(Struct, frozen=True):
    """A person as the provider describes them now."""

    subject: str
    name: str
    email: str | None  # in lower case, and only if it is verified
    groups: tuple[str, ...]
    state: bytes | None  # the secret input of `recheck`, or None if the provider issued no refresh token
    has_offline_access: bool  # the provider confirmed that the refresh token does not depend on a browser's session
    has_id_token: bool  # if not, the claims are only those of userinfo


class _Metadata(Struct, frozen=True):
    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str | None = None
    scopes_supported: tuple[str, ...] = ()
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)
    authorization_response_iss_parameter_supported: bool = False
    cloud_instance_name: str | None = None  # only Microsoft Entra declares this


class _Tokens(Struct, frozen=True):
    access_token: str = ""
    token_type: str = ""
    id_token: str | None = None
    refresh_token: str | None = None
    scope: object = None
    error: str | None = None
    error_description: object = None


class _State(Struct, frozen=True):
    issuer: str
    refresh_token: str
    original: Claims  # the claims that a refreshed ID token must repeat
    scopes: tuple[str, ...] = ()  # the granted scopes, if they were saved


class IdentityProvider:
    """The provider in the `oidc` settings. It is first contacted when a person signs in."""

    def __init__(self, settings: Settings, redirect_uri: str) -> None:
        self._settings = settings
        self._issuer = settings.oidc_issuer or ""
        self._client_id = settings.oidc_client_id or ""
        self._redirect_uri = redirect_uri
        self._metadata: _Metadata | None = None
        self._metadata_expiry = 0.0

    async def build_sign_in_url(self, state: str, nonce: str, verifier: str) -> str:
        """Return the URL of the provider's sign-in page."""
        metadata = await self._discover(time.monotonic() + PROVIDER_SECONDS)
        scopes = self._choose_scopes(metadata)
        extra = {"code_challenge": create_s256_code_challenge(verifier), "code_challenge_method": "S256"}
        if self._issuer == GOOGLE_ISSUER:
            # Without the prompt, only a person's first client would get a refresh token.
            extra.update(access_type="offline", prompt="consent")
        elif "offline_access" in scopes and not metadata.cloud_instance_name:
            # Core, section 11, requires the prompt. In Entra it would block people who may not consent to apps.
            extra.update(prompt="consent")
        query = {"response_type": "code", "client_id": self._client_id, "redirect_uri": self._redirect_uri}
        query.update(scope=" ".join(scopes), state=state, nonce=nonce, **extra)
        return str(httpx2.URL(metadata.authorization_endpoint).copy_merge_params(query))

    async def complete_sign_in(self, query: Mapping[str, str], nonce: str, verifier: str) -> Identity:
        """Redeem the code in the callback's query. The caller has already checked `state`."""
        deadline = time.monotonic() + PROVIDER_SECONDS
        metadata = await self._discover(deadline)
        has_issuer = "iss" in query or metadata.authorization_response_iss_parameter_supported
        if has_issuer and query.get("iss") != self._issuer:  # RFC 9207
            raise Forbidden("the sign-in response has a wrong or missing issuer")
        if "error" in query:
            raise _translate_error(query["error"], query.get("error_description"))
        if not query.get("code"):
            raise Forbidden("the sign-in response has no code")
        form = {"code": query["code"], "redirect_uri": self._redirect_uri, "code_verifier": verifier}
        tokens = await self._request_tokens(metadata, deadline, grant_type="authorization_code", **form)
        if tokens.error:
            raise _translate_error(tokens.error, tokens.error_description)
        if not tokens.id_token:
            raise Unavailable("the identity provider sent no ID token", _CLIENT_HINT)
        claims = await self._verify_id_token(metadata, deadline, tokens, CodeIDToken, nonce=nonce)
        state = None
        if tokens.refresh_token:
            original = {name: claims[name] for name in ("iss", "sub", "aud", "nonce")}
            state = _State(self._issuer, tokens.refresh_token, original, self._read_granted_scopes(metadata, tokens))
        return await self._fetch_identity(metadata, deadline, tokens, claims, state)

    async def recheck(self, state: bytes, save_state: Callable[[bytes], Awaitable[None]]) -> Identity:
        """Fetch a person's current claims. `save_state` gets a rotated refresh token before anything else can fail."""
        deadline = time.monotonic() + PROVIDER_SECONDS
        saved = msgspec.json.decode(state, type=_State)
        if saved.issuer != self._issuer:
            raise Forbidden("the identity provider has changed since this sign-in")
        metadata = await self._discover(deadline)
        tokens = await self._refresh_tokens(metadata, deadline, saved)
        if not saved.scopes:
            saved = structs.replace(saved, scopes=self._read_granted_scopes(metadata, tokens))
        if tokens.refresh_token and tokens.refresh_token != saved.refresh_token:
            saved = structs.replace(saved, refresh_token=tokens.refresh_token)
            await save_state(msgspec.json.encode(saved))
        if tokens.id_token:
            claims = await self._verify_id_token(metadata, deadline, tokens, RefreshIDToken, original=saved.original)
        elif metadata.userinfo_endpoint:
            claims = {"sub": saved.original["sub"]}
        else:
            raise Forbidden("the identity provider sent no new ID token and has no userinfo endpoint")
        return await self._fetch_identity(metadata, deadline, tokens, claims, saved)

    def _choose_scopes(self, metadata: _Metadata) -> list[str]:
        if self._settings.oidc_scopes:
            return list(dict.fromkeys(["openid", *self._settings.oidc_scopes.split()]))
        # Google and GitLab stop at an error page of their own if they get a scope that they do not list.
        optional = [scope for scope in ("offline_access", "groups") if scope in metadata.scopes_supported]
        return ["openid", "email", "profile", *optional]

    def _read_granted_scopes(self, metadata: _Metadata, tokens: _Tokens) -> tuple[str, ...]:
        """Return the granted scopes. A response names them only if they differ from the request (RFC 6749)."""
        if not tokens.scope or not isinstance(tokens.scope, str):
            return tuple(self._choose_scopes(metadata))
        granted = ["openid", *tokens.scope.split()]
        if metadata.cloud_instance_name:
            granted.append("offline_access")  # Entra may omit it, but issues refresh tokens only for this scope
        return tuple(dict.fromkeys(granted))

    async def _discover(self, deadline: float) -> _Metadata:
        if self._metadata and time.monotonic() < self._metadata_expiry:
            return self._metadata
        url = self._issuer.removesuffix("/") + "/.well-known/openid-configuration"
        metadata = _decode(await self._send("GET", url, deadline), _Metadata, "discovery")
        if metadata.issuer != self._issuer:
            raise Unavailable(
                f"the identity provider's issuer is {metadata.issuer[:200]!r}, not {self._issuer!r}",
                "oidc.issuer must match it exactly",
            )
        for name in ("authorization_endpoint", "token_endpoint", "jwks_uri", "userinfo_endpoint"):
            endpoint = getattr(metadata, name)
            if endpoint is not None and not self._is_safe_endpoint(endpoint):
                raise Unavailable(f"the identity provider's {name} is not an HTTPS URL")
        self._metadata = metadata
        self._metadata_expiry = time.monotonic() + DISCOVERY_CACHE_SECONDS
        return metadata

    def _is_safe_endpoint(self, url: str) -> bool:
        """Allow HTTP on loopback only if the issuer uses it too."""
        try:
            return is_secure_url(url) and (url.startswith("https:") or self._issuer.startswith("http:"))
        except ValueError:
            return False

    async def _refresh_tokens(self, metadata: _Metadata, deadline: float, saved: _State) -> _Tokens:
        """Repeat the scopes, without which some providers send no ID token. Others, such as Salesforce, reject them."""
        form = {"grant_type": "refresh_token", "refresh_token": saved.refresh_token}
        scopes = saved.scopes or self._choose_scopes(metadata)
        tokens = await self._request_tokens(metadata, deadline, scope=" ".join(scopes), **form)
        if tokens.error in {"invalid_request", "invalid_scope"}:
            tokens = await self._request_tokens(metadata, deadline, **form)
        if tokens.error:
            raise _translate_error(tokens.error, tokens.error_description)
        return tokens

    async def _request_tokens(self, metadata: _Metadata, deadline: float, **form: str) -> _Tokens:
        secret = self._settings.oidc_client_secret
        if not secret:
            method = "none"
        elif "client_secret_basic" in metadata.token_endpoint_auth_methods_supported:
            method = "client_secret_basic"
        else:
            method = "client_secret_post"
        auth = OAuth2ClientAuth(self._client_id, secret, method)
        response = await self._send("POST", metadata.token_endpoint, deadline, data=form, auth=auth)
        if response.status_code == HTTPStatus.UNAUTHORIZED:
            description = None
            with suppress(Unavailable):  # the body need not be JSON
                description = _decode(response, _Tokens, "token", HTTPStatus.UNAUTHORIZED).error_description
            raise _translate_error("invalid_client", description)
        tokens = _decode(response, _Tokens, "token", HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN)
        if not tokens.error and (not tokens.access_token or tokens.token_type.lower() != "bearer"):
            raise Unavailable(f"the identity provider sent no bearer token (HTTP {response.status_code})")
        return tokens

    async def _verify_id_token(
        self, metadata: _Metadata, deadline: float, tokens: _Tokens, kind: type[CodeIDToken], **expected: object
    ) -> Claims:
        # ID tokens are rare, so the keys are not cached. A new or withdrawn key then takes effect at once.
        document: Any = _decode(await self._send("GET", metadata.jwks_uri, deadline), Claims, "JWKS")
        try:
            keys = KeySet.import_key_set(document)
        except JoseError, KeyError, TypeError, ValueError:
            raise Unavailable("the identity provider publishes no usable signing keys") from None
        registry = JWSRegistry(algorithms=_ALGORITHMS, strict_check_header=False)
        expected.update(client_id=self._client_id, access_token=tokens.access_token)
        # A wrong clock or signing key affects everyone, so it must not end the grants that refresh meanwhile.
        outage = Unavailable if kind is RefreshIDToken else Forbidden
        try:
            token = jwt.decode(tokens.id_token or "", keys, registry=registry)
            # Zitadel always lists further audiences. They are trusted only if `azp` names this client.
            kind(token.claims, token.header, params=expected).validate(leeway=CLOCK_SKEW_SECONDS)
        except ClaimError as error:
            fault = f"{_INVALID_JWT}: {error.error} {error.claim}"
            if error.claim in {"exp", "iat", "nbf"}:
                raise outage(fault, "check the clocks of the server and the provider") from None
            raise Forbidden(fault) from None
        except JoseError as error:
            raise outage(f"{_INVALID_JWT}: {error.error}") from None
        except TypeError, ValueError:
            raise outage(f"{_INVALID_JWT}: decode_error") from None
        if token.claims["iss"] != self._issuer:
            raise Forbidden(f"{_INVALID_JWT}: invalid_claim iss")
        subject = token.claims["sub"]
        if not (isinstance(subject, str) and subject.isprintable() and 0 < len(subject) <= SUBJECT_CHARS_MAX):
            raise Forbidden(f"{_INVALID_JWT}: invalid_claim sub")
        return token.claims

    async def _fetch_identity(
        self, metadata: _Metadata, deadline: float, tokens: _Tokens, claims: Claims, state: _State | None
    ) -> Identity:
        """Combine an ID token's claims with those from the userinfo endpoint, which take precedence."""
        userinfo: Claims = {}
        if metadata.userinfo_endpoint:
            headers = {"Authorization": f"Bearer {tokens.access_token}"}
            response = await self._send("GET", metadata.userinfo_endpoint, deadline, headers=headers)
            if response.status_code == HTTPStatus.UNAUTHORIZED:
                raise _translate_error("invalid_token")
            userinfo = _decode(response, Claims, "userinfo")
            if userinfo.get("sub") != claims["sub"]:
                raise Forbidden("the identity provider's userinfo is for a different subject")
        # An address and its verification must come from the same document.
        email = _read_verified_email(userinfo if "email_verified" in userinfo else claims)
        claims = claims | userinfo
        if email and self._issuer == GOOGLE_ISSUER and not (claims.get("hd") or email.endswith("@gmail.com")):
            # Anyone can open a consumer account with their company address, and keep it after they leave.
            email = None
        name = _clean_name(email) or _clean_name(claims.get("preferred_username")) or claims["sub"][:NAME_CHARS_MAX]
        return Identity(
            subject=claims["sub"],
            name=name,
            email=email,
            groups=_read_groups(claims, self._settings.oidc_groups_claim, name),
            state=None if state is None else msgspec.json.encode(state),
            has_offline_access=state is not None
            and (self._issuer == GOOGLE_ISSUER or "offline_access" in state.scopes),
            has_id_token=bool(tokens.id_token),
        )

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return ssl.create_default_context()  # honours SSL_CERT_FILE

    async def _send(self, method: str, url: str, deadline: float, **options: Any) -> httpx2.Response:
        # The size limit could not stop a compressed response in time.
        headers = {"Accept": "application/json", "Accept-Encoding": "identity"}
        try:
            async with (
                asyncio.timeout(deadline - time.monotonic()),
                open_client(self._tls, use_proxy=not is_loopback_url(url), headers=headers, timeout=None) as http,
                http.stream(method, url, **options) as response,
            ):
                body = await read_body(response.aiter_raw(), RESPONSE_BYTES_MAX, "the identity provider's response")
        except TimeoutError:
            raise Unavailable(f"the identity provider did not respond within {PROVIDER_SECONDS} s") from None
        except TooLarge as error:
            raise Unavailable(error.message) from None
        except httpx2.ConnectError as error:  # nothing was sent, so its text has no secret
            hint = "check oidc.issuer, and set SSL_CERT_FILE if the provider uses a private CA"
            raise Unavailable(f"cannot connect to the identity provider: {error}", hint) from None
        except (httpx2.HTTPError, httpx2.InvalidURL, OSError, ValueError, ImportError) as error:
            raise Unavailable(f"the request to the identity provider failed: {type(error).__name__}") from None
        return httpx2.Response(response.status_code, content=body)


def _decode[T](response: httpx2.Response, kind: type[T], endpoint: str, *error_statuses: int) -> T:
    """Parse a JSON response whose status is 200 or one of `error_statuses`."""
    fault = f"the identity provider's {endpoint} endpoint returned HTTP {response.status_code}"
    if response.status_code not in {HTTPStatus.OK, *error_statuses}:
        raise Unavailable(fault)
    try:
        return msgspec.json.decode(response.content, type=kind)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        raise Unavailable(f"{fault} with an invalid body") from None


def _translate_error(code: str, description: object = None) -> CortexError:
    if not re.fullmatch(r"[a-z_]{1,40}", code):
        return Unavailable("the identity provider sent an invalid error code")
    fault = code
    if isinstance(description, str) and (vendor_code := _VENDOR_CODE.match(description)):
        fault += f" ({vendor_code[0]})"
    if code in _FAULT_HINTS:
        return Unavailable(f"the identity provider rejected the server's request: {fault}", _FAULT_HINTS[code])
    return Forbidden(f"the identity provider refused the sign-in: {fault}")


def _read_verified_email(claims: Claims) -> str | None:
    # Entra has no email_verified. Its optional claim xms_edov says that the domain's owner is verified.
    is_verified = claims.get("email_verified", claims.get("xms_edov")) in (True, "true", "1")
    email = claims.get("email")
    # Outside ASCII, two addresses can have the same lower case: the Kelvin sign becomes "k".
    if is_verified and isinstance(email, str) and email.isascii() and re.fullmatch(r"[^@\s]+@[^@\s]+", email):
        return email.lower()
    return None


def _read_groups(claims: Claims, claim: str, person: str) -> tuple[str, ...]:
    groups = claims.get(claim)
    if isinstance(groups, str):
        return (groups,)
    if isinstance(groups, list):
        return tuple(group for group in groups if isinstance(group, str))
    # Entra sends a link instead of more than 200 groups. Rules only add access, so the other rules still apply.
    linked = claims.get("_claim_names")
    if groups or (isinstance(linked, dict) and claim in linked):
        grants.logger.warning(
            "no group rule applies to %s: the claim %s is not a list, or the person has too many groups", person, claim
        )
    return ()


def _clean_name(name: object) -> str:
    if not isinstance(name, str):
        return ""
    return "".join(filter(str.isprintable, name)).strip()[:NAME_CHARS_MAX]
