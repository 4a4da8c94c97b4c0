"""The transport for requests that take minutes, such as a model's.

Unlike `http_post`, it can be cancelled, follows every kind of proxy, and takes none of the slots that short requests
share. It needs httpx2, which is too slow to import in a hook.
"""

import asyncio
import ssl
import threading
from collections.abc import Mapping

import httpx2

from cortex.base import urls
from cortex.base.system import http_post
from cortex.base.system.http_client import open_client, read_body
from cortex.base.system.http_post import HttpFailure, HttpReply
from cortex.errors import TooLarge

CONNECT_SECONDS = 15
_POLL_SECONDS = 0.1
_DROPS = (httpx2.ReadError, httpx2.WriteError, httpx2.RemoteProtocolError)


def post_json(
    url: str, body: bytes, *, headers: Mapping[str, str], max_bytes: int, seconds: float, cancelled: threading.Event
) -> HttpReply | HttpFailure:
    """Send a request from a thread without an event loop. Setting `cancelled` ends it as the deadline does."""

    async def wait() -> HttpReply | HttpFailure:
        sending = asyncio.create_task(_send(url, body, headers, max_bytes, seconds))
        while not (sending.done() or cancelled.is_set()):
            await asyncio.wait([sending], timeout=_POLL_SECONDS)
        return sending.result() if sending.done() else HttpFailure("slow")

    return asyncio.run(wait())


async def _send(
    url: str, body: bytes, headers: Mapping[str, str], max_bytes: int, seconds: float
) -> HttpReply | HttpFailure:
    tls = ssl.create_default_context() if url.startswith("https:") else None
    use_proxy = not urls.is_loopback_url(url)
    # The size limit could not stop a compressed response in time.
    headers = {"Content-Type": http_post.JSON, "Accept-Encoding": "identity", **headers}
    try:
        async with (
            asyncio.timeout(seconds),
            open_client(tls, use_proxy=use_proxy, timeout=httpx2.Timeout(None, connect=CONNECT_SECONDS)) as http,
            http.stream("POST", url, content=body, headers=headers) as response,
        ):
            content = await read_body(response.aiter_raw(), max_bytes, "the response")
    except TimeoutError:
        return HttpFailure("slow")
    except TooLarge:
        return HttpFailure("large")
    except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
        return HttpFailure("unreachable", type(error).__name__, isinstance(error, _DROPS))
    except ValueError, ImportError:
        return HttpFailure("unreachable", "the proxy is not supported; SOCKS needs the package socksio")
    return HttpReply(response.status_code, content, http_post.read_retry_after(response.headers))
