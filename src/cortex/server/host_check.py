"""Checks that apply to every request: its Host and Origin, its URL length and its headers."""

import re
from collections.abc import Awaitable
from functools import lru_cache
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from cortex.base import limits
from cortex.errors import Forbidden, Invalid
from cortex.server import problems
from cortex.server.problems import HttpError
from cortex.settings import Settings

HTTP_URL_CHARS_MAX = 16 << 10

# These headers must not repeat, because two components might each trust a different value.
_ONCE = frozenset({b"host", b"origin", b"authorization", b"content-type", b"content-length", b"idempotency-key"})

_HOST = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]+))(?::[0-9]{1,5})?")


class HostCheck:
    """Middleware that refuses unknown host names and cross-origin requests, unless the settings allow them."""

    def __init__(self, site: ASGIApp, settings: Settings) -> None:
        self._site = site
        self._names = {"localhost", settings.serve_host.lower(), *(name.lower() for name in settings.serve_names)}
        if settings.serve_public_url:
            self._names.add(str(urlsplit(settings.serve_public_url).hostname))
        self._origins = {origin.lower() for origin in settings.serve_origins}
        # Cached, because the same few host names recur.
        self._known = lru_cache(limits.HOSTS_MAX)(self._is_known)

    def __call__(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        if scope["type"] == "lifespan":
            return self._site(scope, receive, send)
        headers = dict(scope["headers"])
        try:
            self._check(scope, headers)
        except (Invalid, Forbidden) as error:
            return _refuse(scope, receive, send, error)
        origin = headers.get(b"origin")
        if origin is None or scope["type"] != "http" or origin.decode("latin-1").lower() not in self._origins:
            return self._site(scope, receive, send)
        if scope["method"] == "OPTIONS" and b"access-control-request-method" in headers:
            return _answer_preflight(headers, send)
        return self._site(scope, receive, _add_cors_headers(send, origin))

    def _check(self, scope: Scope, headers: dict[bytes, bytes]) -> None:
        if len(headers) != len(scope["headers"]) or len(headers) > limits.HTTP_HEADERS_MAX:
            _check_headers(scope["headers"])
        if len(scope["raw_path"]) + len(scope["query_string"]) > HTTP_URL_CHARS_MAX:
            raise HttpError("the URL is too long", f"the limit is {HTTP_URL_CHARS_MAX} characters", status=414)
        host = headers.get(b"host", b"")
        if not host:
            raise Invalid("the Host header is missing", "send the server's name or address in it")
        if not self._known(host):
            raise HttpError(
                f"unknown Host {ascii(host[:80])[1:]}",
                "use the server's IP address, or add this name to serve.names",
                status=421,
            )
        origin = headers.get(b"origin")
        if origin is not None and not self._is_origin_allowed(
            origin.decode("latin-1").lower(), host.decode("latin-1").lower()
        ):
            raise Forbidden(
                f"requests from the origin {ascii(origin[:80])[1:]} are not allowed",
                "add it to serve.origins to allow them",
            )

    def _is_known(self, host: bytes) -> bool:
        """Check whether the Host names this server. IP addresses always pass, since DNS rebinding needs a name."""
        parts = _HOST.fullmatch(host.decode("latin-1"))
        if parts is None:
            return False
        name = (parts[1] or parts[2]).lower()
        if name in self._names:
            return True
        try:
            ip_address(name)
        except ValueError:
            return False
        return True

    def _is_origin_allowed(self, origin: str, host: str) -> bool:
        scheme, _, place = origin.partition("://")
        port = {"http": ":80", "https": ":443"}.get(scheme, "")
        return origin in self._origins or place.removesuffix(port) == host.removesuffix(port)


def _check_headers(headers: list[tuple[bytes, bytes]]) -> None:
    seen: set[bytes] = set()
    for name, _ in headers:
        if name in seen and name in _ONCE:
            raise Invalid(f"duplicate {name.decode()} header", "send it once")
        seen.add(name)
    if len(headers) > limits.HTTP_HEADERS_MAX:
        raise HttpError(
            f"the request has {len(headers)} headers", f"send at most {limits.HTTP_HEADERS_MAX}", status=431
        )


async def _refuse(scope: Scope, receive: Receive, send: Send, error: Invalid | Forbidden) -> None:
    if scope["type"] == "websocket":
        await send({"type": "websocket.close", "code": 1008, "reason": error.message[:100]})
        return
    await problems.build_response(scope, error)(scope, receive, send)


async def _answer_preflight(headers: dict[bytes, bytes], send: Send) -> None:
    allowed = [
        (b"access-control-allow-origin", headers[b"origin"]),
        (b"access-control-allow-methods", b"GET, HEAD, POST, PATCH, DELETE"),
        (b"access-control-allow-headers", headers.get(b"access-control-request-headers", b"")),
        (b"access-control-max-age", b"600"),
        (b"vary", b"origin"),
    ]
    await send({"type": "http.response.start", "status": 204, "headers": allowed})
    await send({"type": "http.response.body"})


def _add_cors_headers(send: Send, origin: bytes) -> Send:
    more = [(b"access-control-allow-origin", origin), (b"access-control-expose-headers", b"*"), (b"vary", b"origin")]

    async def send_with_cors(message: Message) -> None:
        if message["type"] == "http.response.start":
            message = {**message, "headers": [*message.get("headers", ()), *more]}
        await send(message)

    return send_with_cors
