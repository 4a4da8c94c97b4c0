"""Sign-in to the dashboard through the identity provider. The cookie holds the access token of a grant."""

from typing import Literal

from starlette.requests import Request
from starlette.responses import Response

from cortex.base import limits, metrics
from cortex.errors import Forbidden, Unauthenticated, Unavailable
from cortex.ops.permissions import Scope
from cortex.server.authentication import Authenticator
from cortex.server.dashboard import rendering
from cortex.server.dashboard.login import KeyLogin, SignedIn
from cortex.server.dashboard.sessions import Sessions
from cortex.server.oauth.granting import Grantor
from cortex.server.oauth.provider import Identity
from cortex.trust.ops.people.api_keys import hash_secret

_PUBLIC_PATHS = ("/login", "/logout", "/assets/", "/theme")


class HostCookie:
    """A cookie that scripts cannot read. Under HTTPS, its prefix keeps other subdomains from setting it."""

    def __init__(self, public_url: str, name: str, seconds: int, same_site: Literal["lax", "strict"]) -> None:
        self._is_secure = public_url.startswith("https:")
        self._name = f"__Host-{name}" if self._is_secure else name
        self._seconds = seconds
        self._same_site = same_site

    def read(self, request: Request) -> str:
        return request.cookies.get(self._name, "")

    def write(self, response: Response, value: str) -> None:
        response.set_cookie(
            self._name, value, self._seconds, secure=self._is_secure, httponly=True, samesite=self._same_site
        )

    def delete(self, response: Response) -> None:
        response.delete_cookie(self._name, secure=self._is_secure, httponly=True, samesite=self._same_site)


class PersonLogin(KeyLogin):
    """Sign-in through the provider or with an API key. A browser has one of the two at a time."""

    def __init__(self, authenticator: Authenticator, grantor: Grantor) -> None:
        super().__init__(authenticator, Sessions(), f"{grantor.url}/oauth/login" if grantor.provider else None)
        self._grantor = grantor
        self._cookie = HostCookie(grantor.url, "cortex-person", limits.SESSION_SECONDS, "strict")

    async def check(self, request: Request) -> None:
        """Extend an expired session if the provider confirms the person. Raises Unavailable if it is down."""
        token = self._cookie.read(request).strip()
        if not token or request.url.path.startswith(_PUBLIC_PATHS):
            return
        if self._authenticator.recheck({"authorization": f"Bearer {token}"}) is None:
            try:
                await self._grantor.extend_session(token)
            except Forbidden:  # `admit` then finds no session
                metrics.SIGN_IN_FAILURES.labels("dashboard", "refused").inc()
            except Unavailable:
                metrics.SIGN_IN_FAILURES.labels("dashboard", "unavailable").inc()
                raise

    def admit(self, request: Request) -> SignedIn | None:
        token = self._cookie.read(request)
        if not token:
            return super().admit(request)
        try:
            admitted = self._authenticator.readmit(hash_secret(token))
        except Unauthenticated:
            return None
        return SignedIn(admitted.name, self._authenticator.build_context(admitted, {}, "dashboard"))

    async def enter_as_person(self, person: Identity, path: str, scope: Scope) -> Response:
        # A redirect would continue the provider's navigation, for which the browser withholds a strict cookie.
        response = rendering.render_page("signed_in.html", next=path, theme="")
        self._cookie.write(response, await self._grantor.start_session(person, scope))
        return response

    async def enter(self, request: Request) -> Response:
        return await self._sign_out_person(request, await super().enter(request))

    async def leave(self, request: Request) -> Response:
        return await self._sign_out_person(request, await super().leave(request))

    async def _sign_out_person(self, request: Request, response: Response) -> Response:
        if grant := await self._grantor.find("token", self._cookie.read(request)):
            await self._grantor.end(grant.id, "the person signed out")
        self._cookie.delete(response)
        return response
