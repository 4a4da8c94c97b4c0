"""Per-request details: the headers in which a client describes itself, and what handlers record for the log.

Any component may set the matched route (as a template, never the actual path), the ID of the API key, and the kind of
error returned.
"""

import itertools
import os
import re
from collections.abc import Iterable, Mapping, MutableMapping
from contextvars import ContextVar
from functools import lru_cache
from ipaddress import ip_address
from typing import Any
from urllib.parse import unquote

from cortex.base import limits, protocol

REQUEST_ID_CHARS_MAX = 128

_SANE_ID = re.compile(rb"[A-Za-z0-9._:/+=@-]{1,%d}" % REQUEST_ID_CHARS_MAX)
_METHODS = {"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}

# The conventional, non-standard status for a client that disconnected before the response. It is not a server error.
CLIENT_LEFT = 499

# A per-process prefix and a counter make IDs unique without a system call per request.
_process = os.urandom(6).hex()
_numbers = itertools.count(1)

# The client's current project and agent name, both percent-encoded.
PROJECT = protocol.PROJECT_HEADER
AGENT = "cortex-agent"
# The client's working folder. It is used only if the caller is the database's owner.
FOLDER = "cortex-folder"
# The client's folder within its repository, percent-encoded. It selects the rules of a briefing.
SUBFOLDER = "cortex-subfolder"
# Sent by an MCP server that calls over REST. It marks the caller as a model, regardless of its API key.
FOR_MODEL = "cortex-for-model"
# A hook's client and, after a space, its session as `cortex activity` names it. They label the record of sent facts.
HOOK = "cortex-hook"
# With the value 1, it asks for the heads of the ledgers (`ledger/heads.py`), which the response has in the same header.
HEADS = "cortex-heads"

# Proxies add these headers. A proxied request is not local, even if the connection is.
_FORWARDED = {"forwarded", "x-forwarded-for", "x-real-ip", "via"}

# This matches the prefix that `protocol.build_project_header` writes.
_PROTOCOL_PREFIX = re.compile(r"-protocol-([0-9]{1,9})/")
_UNNUMBERED_USER_AGENT = "cortex/0."
# With this header, an MCP proxy without a number asks not to be recorded. Otherwise it is a plain MCP caller.
_UNNUMBERED_PROXY = "cortex-keep"


class RequestInfo:
    """The details of one request."""

    __slots__ = ("bytes", "error", "id", "is_refused", "key", "method", "route", "seconds", "status", "trace")

    def __init__(self, request_id: str, method: str) -> None:
        self.id = request_id
        self.method = method if method in _METHODS else "other"
        self.route = "none"
        self.key: str | None = None
        self.error: str | None = None
        self.trace: str | None = None
        # True if the server was too busy to run the request.
        self.is_refused = False
        # A request that ends without a response counts as failed.
        self.status = 500
        self.bytes = 0
        self.seconds = 0.0


# The request that the current task is handling. Its ID is added to every log record.
CURRENT: ContextVar[RequestInfo | None] = ContextVar("cortex_request", default=None)


def request_info(scope: MutableMapping[str, Any]) -> RequestInfo:
    info: RequestInfo | None = scope.get("cortex")
    if info is None:
        info = scope["cortex"] = RequestInfo(_choose_request_id(scope), scope.get("method", "GET"))
    return info


def _choose_request_id(scope: MutableMapping[str, Any]) -> str:
    """Return the client's X-Request-Id if it is safe to log, and otherwise a new ID."""
    for name, value in scope["headers"]:
        if name == b"x-request-id" and _SANE_ID.fullmatch(value):
            return str(value, "ascii")
    return f"{_process}-{next(_numbers):x}"


def read_project(headers: Mapping[str, str]) -> str:
    value = headers.get(PROJECT, "")
    prefix = _PROTOCOL_PREFIX.match(value)
    return unquote(value[prefix.end() :] if prefix else value)


def check_protocol(headers: Mapping[str, str]) -> None:
    """Refuse a Cortex program that has another protocol. All other callers pass."""
    if prefix := _PROTOCOL_PREFIX.match(headers.get(PROJECT, "")):
        number = int(prefix[1])
    elif headers.get("user-agent", "").startswith(_UNNUMBERED_USER_AGENT) or _UNNUMBERED_PROXY in headers:
        number = protocol.UNNUMBERED
    else:
        return
    if number != protocol.PROTOCOL:
        raise protocol.make_mismatch_error("the server", "this client", number)


def decode_headers(raw: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """Convert ASGI headers to a dict. If a header is repeated, the last value wins."""
    return {name.decode("latin-1"): value.decode("latin-1") for name, value in raw}


def is_local(scope: Mapping[str, Any], headers: Mapping[str, str]) -> bool:
    client = scope.get("client")
    return client is not None and _is_loopback(client[0]) and not _FORWARDED & headers.keys()


@lru_cache(limits.HOSTS_MAX)
def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False
