"""What the headers of a request say of the client that sent it."""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import ip_address
from typing import Any

from cortex.base import limits

# The project that a client works in, and what it calls itself; both percent-encoded.
PROJECT = "cortex-project"
AGENT = "cortex-agent"
# The folder that a client works in. Only whoever owns the file may have it looked into.
FOLDER = "cortex-folder"
# The project names that the client's folder had before: percent-encoded, separated by commas.
FORMER_PROJECTS = "cortex-former-projects"
# Sent by an MCP server that calls a node over REST: whatever its API key, the caller is no person.
FOR_MODEL = "cortex-for-model"

# What a proxy adds: whoever asks through one is not on this machine, though the connection is.
_FORWARDED = {"forwarded", "x-forwarded-for", "x-real-ip", "via"}


def headers_of(raw: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """ASGI's headers by name. Of a header that came twice the last counts."""
    return {name.decode("latin-1"): value.decode("latin-1") for name, value in raw}


def is_local(scope: Mapping[str, Any], headers: Mapping[str, str]) -> bool:
    """Whether a request comes from this machine, and through no proxy that says so."""
    client = scope.get("client")
    return client is not None and _is_loopback(client[0]) and not _FORWARDED & headers.keys()


@lru_cache(limits.HOSTS_MAX)
def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False
