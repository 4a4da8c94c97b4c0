"""An HTTP embedder that uses the format of OpenAI's API, which most model servers support."""

import math
import re
import time
from collections.abc import Sequence
from http import HTTPStatus

import msgspec
import numpy as np
from msgspec import Struct

from cortex.base import limits
from cortex.base.system import http_post
from cortex.base.system.http_post import HttpFailure, HttpReply
from cortex.errors import Invalid, Unavailable
from cortex.retrieval.embed.embedder import Vectors

ENDPOINT_BYTES_MAX = 32 << 20
# Limits on Retry-After: the longest pause that is honored, and the longest that a call sleeps instead of failing.
RETRY_AFTER_SECONDS_MAX = 3_600
SHORT_WAIT_SECONDS = 2
ATTEMPTS_MAX = 3

_VISIBLE = re.compile(r"[!-~]+")
_RETRY_MS = 5_000
_HINTS = {
    HTTPStatus.UNAUTHORIZED: "check embedder.key",
    HTTPStatus.FORBIDDEN: "check embedder.key",
    HTTPStatus.NOT_FOUND: "check embedder.url and embedder.model",
    HTTPStatus.BAD_REQUEST: "check embedder.model",
    HTTPStatus.TOO_MANY_REQUESTS: "try again later",
}


class _Row(Struct):
    embedding: list[float]
    # Servers that generate JSON from protocol buffers omit an index of 0, and some send no index at all.
    index: int | None = None


class _Response(Struct):
    data: list[_Row]


class EndpointEmbedder:
    """An embedder for `model` at `url`. Errors show the host, but never the API key or the rest of the URL."""

    def __init__(
        self,
        url: str,
        model: str,
        key: str | None = None,
        *,
        timeout_ms: int = limits.ENDPOINT_TIMEOUT_MS,
    ) -> None:
        self.name = model
        self._host = _require_host(url)
        self._url = url
        self._timeout_ms = timeout_ms
        self._not_before = 0.0  # on the monotonic clock
        self._headers: dict[str, str] = {}
        if key is not None:
            if not _VISIBLE.fullmatch(key):  # otherwise http.client's error for an invalid header would show the key
                raise Invalid("the embedder's API key contains invalid characters", "use only visible ASCII characters")
            self._headers["Authorization"] = f"Bearer {key}"

    @property
    def retry_after_seconds(self) -> float:
        """The time left in the pause that the server requested. No request is sent until it is over."""
        return max(0.0, self._not_before - time.monotonic())

    def embed(self, texts: Sequence[str], /) -> Vectors:
        """Return one row for each text. The timeout applies to all batches together."""
        deadline = time.monotonic() + self._timeout_ms / 1000
        rows: list[list[float]] = []
        for at in range(0, len(texts), limits.EMBED_BATCH):
            rows += self._embed_batch([*texts[at : at + limits.EMBED_BATCH]], deadline)
        if len({len(row) for row in rows}) > 1:
            raise self._make_response_error("vectors of different lengths")
        with np.errstate(over="ignore"):  # overflows become infinite, which `embed_texts` rejects
            return np.array(rows, dtype=np.float32)

    def _embed_batch(self, texts: list[str], deadline: float) -> list[list[float]]:
        safe = [text.encode(errors="replace").decode() for text in texts]
        body = msgspec.json.encode({"model": self.name, "input": safe, "encoding_format": "float"})
        response = self._post_with_retries(body, deadline)
        try:
            rows = msgspec.json.decode(response, type=_Response).data
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self._make_response_error(f"an invalid list of embeddings ({str(error)[:100]})") from None
        numbered = any(row.index is not None for row in rows)
        indexes = [row.index or 0 for row in rows] if numbered else range(len(rows))
        if sorted(indexes) != list(range(len(texts))):
            raise self._make_response_error(f"{len(rows)} vectors for {len(texts)} texts, or wrong indexes")
        return [row.embedding for row in sorted(rows, key=lambda row: row.index or 0)]

    def _post_with_retries(self, body: bytes, deadline: float) -> bytes:
        for _ in range(ATTEMPTS_MAX):
            self._wait_out_pause(deadline)
            response = self._post(body, deadline)
            if HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES:
                return response.body
            if response.retry_after_seconds is None or not _is_temporary(response.status):
                break
            pause = min(response.retry_after_seconds, RETRY_AFTER_SECONDS_MAX)
            self._not_before = max(self._not_before, time.monotonic() + pause)
        raise self._make_status_error(response.status)

    def _wait_out_pause(self, deadline: float) -> None:
        """Sleep through a short pause. Raise Unavailable for a longer one, so that search falls back to full-text."""
        while pause := self.retry_after_seconds:
            if pause > min(SHORT_WAIT_SECONDS, deadline - time.monotonic()):
                message = f"the embedder at {self._host} asks for a pause of {math.ceil(pause)} s (Retry-After)"
                raise Unavailable(message, "try again later", math.ceil(1000 * pause))
            time.sleep(pause)

    def _post(self, body: bytes, deadline: float) -> HttpReply:
        response = http_post.post(
            self._url,
            body,
            kind=http_post.JSON,
            max_bytes=ENDPOINT_BYTES_MAX,
            seconds=max(0.0, deadline - time.monotonic()),
            headers=self._headers,
        )
        match response:
            case HttpFailure(kind="large"):
                raise self._make_response_error(f"more than {ENDPOINT_BYTES_MAX >> 20} MiB")
            case HttpFailure(kind="slow"):
                raise self._make_timeout_error()
            case HttpFailure():
                raise self._make_connection_error(response.why)
        return response

    def _make_status_error(self, status: int) -> Unavailable:
        """Return the error for a failure status. The body is left out, because some servers echo the API key."""
        if 300 <= status < 400:
            hint = "set embedder.url to the new location; the API key is never sent through a redirect"
            return Unavailable(f"the embedder at {self._host} redirects ({status})", hint)
        retry_ms = math.ceil(1000 * self.retry_after_seconds) or _RETRY_MS
        http_status = {each.value: each for each in HTTPStatus}.get(status)
        message = (
            f"the embedder at {self._host} responded with {status}{f' {http_status.phrase}' if http_status else ''}"
        )
        hint = _HINTS.get(http_status, "see the server's log") if http_status else "see the server's log"
        return Unavailable(message, hint, retry_ms if _is_temporary(status) else None)

    def _make_timeout_error(self) -> Unavailable:
        message = f"the embedder at {self._host} did not respond within {self._timeout_ms} ms"
        return Unavailable(message, "check that it is running, or raise embedder.timeout_ms", _RETRY_MS)

    def _make_connection_error(self, why: str) -> Unavailable:
        message = f"cannot connect to the embedder at {self._host} ({why})"
        return Unavailable(message, "check that it is running and that embedder.url is correct", _RETRY_MS)

    def _make_response_error(self, what: str) -> Unavailable:
        return Unavailable(f"the embedder at {self._host} returned {what}", "check embedder.url and embedder.model")


def _is_temporary(status: int) -> bool:
    return status == HTTPStatus.TOO_MANY_REQUESTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR


def _require_host(url: str) -> str:
    host = http_post.parse_host(url)
    if host is None:
        raise Invalid("the embedder's URL is invalid", "use an http:// or https:// URL without a password")
    return host
