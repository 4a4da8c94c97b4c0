"""The asynchronous HTTP client and a size-limited body reader. Synchronous code uses `http_post`."""

import ssl
from collections.abc import AsyncIterable
from typing import TYPE_CHECKING, Any

from cortex.errors import TooLarge

if TYPE_CHECKING:
    import httpx2


def open_client(tls: ssl.SSLContext | None, *, use_proxy: bool = False, **options: Any) -> httpx2.AsyncClient:
    """Create a client that follows no redirects, so that credentials go only to the intended server.

    Without `tls` it trusts no certificates, which saves the time to load them. `options` are passed to httpx2.
    """
    import httpx2  # slow to import, and servers need only `read_body`

    tls = tls or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    return httpx2.AsyncClient(verify=tls, trust_env=use_proxy, follow_redirects=False, **options)


async def read_body(parts: AsyncIterable[bytes], bytes_max: int, name: str) -> bytes:
    """Join the chunks of a body. Raise TooLarge, naming `name`, as soon as the size exceeds the limit."""
    body = bytearray()
    async for part in parts:
        body += part
        if len(body) > bytes_max:
            raise TooLarge(f"{name} has more than {bytes_max} bytes")
    return bytes(body)
