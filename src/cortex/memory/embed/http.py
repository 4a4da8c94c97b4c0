"""An HTTP embedder that uses the format of OpenAI's API, which most model servers support.

Hooks import this module, so it does not use NumPy.
"""

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from cortex.base import limits, outgoing, urls
from cortex.base.providers.client import ProviderClient
from cortex.base.providers.retries import Cause, ProviderLabel, RetryPolicy
from cortex.errors import Invalid

ENDPOINT_BYTES_MAX = 32 << 20
# A call fails instead of sleeping through a longer pause, so that a search falls back to full-text.
RETRIES = RetryPolicy(attempts=3, first_pause_seconds=0.25, pause_seconds_max=2)

_HINTS: dict[Cause, str] = {
    "bad_key": "check embedder.key",
    "unknown_model": "check embedder.model",
    "timeout": "check that it is running, or raise embedder.timeout_ms (hooks wait only about a second)",
    "too_large": "raise the server's limit, or use a model that accepts longer texts",
    "unknown": "check embedder.url and embedder.model",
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
        name: str | None = None,
        timeout_ms: int = limits.ENDPOINT_TIMEOUT_MS,
        retries: RetryPolicy = RETRIES,
    ) -> None:
        host = urls.parse_host(url)
        if host is None:
            raise Invalid("the embedder's URL is invalid", "use an http:// or https:// URL without a password")
        self.name = name or model
        self._model = model
        self._timeout_ms = timeout_ms
        self._label = ProviderLabel(f"the embedder at {host}", _HINTS)
        # Voyage rejects this field, but a gateway may require it.
        optional = {"encoding_format": "float"}
        self._client = ProviderClient(
            url, key, self._label, max_bytes=ENDPOINT_BYTES_MAX, retries=retries, optional=optional
        )

    @property
    def retry_after_seconds(self) -> float:
        return self._client.retry_after_seconds

    def embed(self, texts: Sequence[str], /, seconds: float | None = None) -> list[list[float]]:
        """Send the texts in one request, and return a row for each. `seconds` overrides the timeout."""
        safe = [outgoing.screen(text, "search").encode(errors="replace").decode() for text in texts]
        response = self._client.post({"model": self._model, "input": safe}, seconds or self._timeout_ms / 1000)
        try:
            rows = msgspec.json.decode(response, type=_Response).data
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self._label.make_error("bad_response", str(error)[:100]) from None
        numbered = any(row.index is not None for row in rows)
        indexes = [row.index or 0 for row in rows] if numbered else range(len(rows))
        if sorted(indexes) != list(range(len(texts))):
            detail = f"{len(rows)} vectors for {len(texts)} texts, or wrong indexes"
            raise self._label.make_error("bad_response", detail)
        if len({len(row.embedding) for row in rows}) > 1:
            raise self._label.make_error("bad_response", "vectors of different lengths")
        return [row.embedding for row in sorted(rows, key=lambda row: row.index or 0)]
