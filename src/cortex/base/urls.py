"""Checks of the URLs to which Cortex sends requests."""

import ipaddress
import re
from urllib.parse import urlsplit

from cortex.base import limits


def parse_host(url: str) -> str | None:
    """Return a URL's host and port for display, or None if the URL is invalid or contains credentials."""
    try:
        parts = urlsplit(url)
        host = parts.hostname
        port = parts.port
    except ValueError:
        return None
    is_printable = re.fullmatch(r"[!-~]+", url) is not None and len(url) <= limits.ENDPOINT_URL_CHARS_MAX
    if not host or port == 0 or parts.scheme not in {"http", "https"} or "@" in parts.netloc or not is_printable:
        return None
    return f"{host}:{port}" if port else host


def is_loopback_url(url: str) -> bool:
    """Check whether a URL points to this machine. Such requests bypass proxies."""
    host = urlsplit(url).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
