"""The request headers in which a client describes itself."""

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import ip_address
from typing import Any
from urllib.parse import unquote

from cortex.base import limits, protocol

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
