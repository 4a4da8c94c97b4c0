"""What holds for every request to a node, whichever part answers: its address, its length, and whose web page asks."""

import re
from functools import lru_cache
from ipaddress import ip_address

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from cortex.base import limits
from cortex.errors import Forbidden, Invalid
from cortex.server import problems
from cortex.server.problems import HttpError
from cortex.settings import Settings

HTTP_URL_CHARS_MAX = 16 << 10

# Headers that decide something: given twice, two readers might take different ones for the true one.
_ONCE = frozenset({b"host", b"origin", b"authorization", b"content-type", b"content-length", b"idempotency-key"})

_HOST = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]+))(?::[0-9]{1,5})?")


class HostCheck:
    """Round the parts of a node. No web page reaches it by another name, or from another origin, unless that is set."""

    def __init__(self, site: ASGIApp, settings: Settings) -> None:
        self._site = site
        self._names = {"localhost", settings.serve_host.lower(), *(name.lower() for name in settings.serve_names)}
        self._origins = {origin.lower() for origin in settings.serve_origins}
        # The same few names come again and again.
        self._known = lru_cache(limits.HOSTS_MAX)(self._is_known)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._site(scope, receive, send)
            return
        headers = dict(scope["headers"])
        try:
            self._check(scope, headers)
        except (Invalid, Forbidden) as error:
            await _refuse(scope, receive, send, error)
            return
        origin = headers.get(b"origin")
        if origin is None or scope["type"] != "http" or origin.decode("latin-1").lower() not in self._origins:
            await self._site(scope, receive, send)
        elif scope["method"] == "OPTIONS" and b"access-control-request-method" in headers:
            await _preflight(headers, send)
        else:
            await self._site(scope, receive, _shared(send, origin))

    def _check(self, scope: Scope, headers: dict[bytes, bytes]) -> None:
        if len(headers) != len(scope["headers"]) or len(headers) > limits.HTTP_HEADERS_MAX:
            _check_headers(scope["headers"])
        if len(scope["raw_path"]) + len(scope["query_string"]) > HTTP_URL_CHARS_MAX:
            raise HttpError("the URL is too long", f"at most {HTTP_URL_CHARS_MAX} characters are read", status=414)
        host = headers.get(b"host", b"")
        if not host:
            raise Invalid("there is no Host header", "send the name or address of the node in it")
        if not self._known(host):
            raise HttpError(
                f"this node is not {ascii(host[:80])[1:]}",
                "use its address, or set serve.names to its names",
                status=421,
            )
        origin = headers.get(b"origin")
        if origin is not None and not self._may_ask(origin.decode("latin-1").lower(), host.decode("latin-1").lower()):
            raise Forbidden(f"pages of {ascii(origin[:80])[1:]} may not ask this node", "serve.origins lists who may")

    def _is_known(self, host: bytes) -> bool:
        """Whether this is a name of the node. Addresses always are: no web page has one that is not its own."""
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

    def _may_ask(self, origin: str, host: str) -> bool:
        """Whether a page of `origin` may: one of the node's own, or one that is listed."""
        scheme, _, place = origin.partition("://")
        port = {"http": ":80", "https": ":443"}.get(scheme, "")
        return origin in self._origins or place.removesuffix(port) == host.removesuffix(port)


def _check_headers(headers: list[tuple[bytes, bytes]]) -> None:
    seen: set[bytes] = set()
    for name, _ in headers:
        if name in seen and name in _ONCE:
            raise Invalid(f"the header {name.decode()} came twice", "send it once")
        seen.add(name)
    if len(headers) > limits.HTTP_HEADERS_MAX:
        raise HttpError(
            f"the request has {len(headers)} headers", f"send at most {limits.HTTP_HEADERS_MAX}", status=431
        )


async def _refuse(scope: Scope, receive: Receive, send: Send, error: Invalid | Forbidden) -> None:
    if scope["type"] == "websocket":
        await send({"type": "websocket.close", "code": 1008, "reason": error.message[:100]})
        return
    await problems.response(scope, error)(scope, receive, send)


async def _preflight(headers: dict[bytes, bytes], send: Send) -> None:
    """What a browser asks before it lets a listed page send its request."""
    allowed = [
        (b"access-control-allow-origin", headers[b"origin"]),
        (b"access-control-allow-methods", b"GET, HEAD, POST, PATCH, DELETE"),
        (b"access-control-allow-headers", headers.get(b"access-control-request-headers", b"")),
        (b"access-control-max-age", b"600"),
        (b"vary", b"origin"),
    ]
    await send({"type": "http.response.start", "status": 204, "headers": allowed})
    await send({"type": "http.response.body"})


def _shared(send: Send, origin: bytes) -> Send:
    """The same, with what lets a page of `origin` read the answer."""
    more = [(b"access-control-allow-origin", origin), (b"access-control-expose-headers", b"*"), (b"vary", b"origin")]

    async def sending(message: Message) -> None:
        if message["type"] == "http.response.start":
            message = {**message, "headers": [*message.get("headers", ()), *more]}
        await send(message)

    return sending
