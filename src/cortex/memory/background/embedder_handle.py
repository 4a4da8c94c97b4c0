"""The process's embedder. It is opened on first use and paused after a failure."""

import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import cached_property
from typing import TYPE_CHECKING, Any

from cortex.base import limits, metrics, outgoing, tracing
from cortex.base.system import blocking, forks
from cortex.base.system.circuit_breaker import Breaker
from cortex.errors import CortexError, Unavailable
from cortex.memory.background.bounded_call import call_with_timeout
from cortex.memory.embed import choose
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.embed.batches import BatchEmbedder
    from cortex.memory.embed.embedder import Embedder, Vectors

QUERY_VECTORS_MAX = 512
QUERY_REMEMBERED_CHARS_MAX = 2_000
_REUSE_WAIT_SECONDS = 0.5


class EmbedderHandle:
    """One embedder shared by all threads. The `embedder` argument overrides the one in the settings."""

    def __init__(self, settings: Settings, embedder: Embedder | None = None) -> None:
        self._settings = settings
        self._embedder = embedder
        self._in_process = embedder is not None or settings.embedder_kind == "local"
        # A program's own embedder usually calls a service.
        self._is_foreign = embedder is not None and self.local_model is None
        self._name = None if embedder is None else _check_name(embedder)
        self.prefixes = choose.get_prefixes(settings) if embedder is None else choose.TextPrefixes()
        self._open_lock = threading.Lock()
        self.last_error: CortexError | None = None
        # Full-text search is a good fallback, so one failure is enough to stop waiting for the embedder.
        self.breaker = Breaker(failures=1, pause_seconds=1, pause_seconds_max=limits.EMBEDDER_PAUSE_SECONDS_MAX)
        self._dimension: int | None = None
        self._queries: OrderedDict[str, Any] = OrderedDict()
        self._in_flight: dict[str, threading.Event] = {}
        # The number of queries that had to be embedded because they were not cached.
        self.questions = 0
        self._queries_lock = threading.Lock()

    @property
    def name(self) -> str | None:
        return self._name or choose.get_embedder_name(self._settings)

    def explain_unavailable(self) -> str | None:
        """Return why nothing can be embedded right now, or None if no problem is known. This check is cheap."""
        if self.last_error is not None and self.breaker.state == "open":
            return str(self.last_error)
        return self.explain_absence()

    def explain_absence(self) -> str | None:
        """Return why there is no embedder (the model is missing, or embedding is turned off), or None."""
        return None if self._embedder is not None else choose.explain_unavailable(self._settings)

    @property
    def absent(self) -> bool:
        """True if the model is missing or embedding is turned off."""
        return self.explain_absence() is not None

    @property
    def loaded(self) -> bool:
        """True if a model is loaded in this process and ready. Always False for an HTTP embedder."""
        return self._in_process and self._embedder is not None and self.last_error is None

    @property
    def is_http(self) -> bool:
        return not self._in_process and self._settings.embedder_kind == "http"

    @property
    def local_model(self) -> Embedder | None:
        """Cortex's own model, if this process has loaded it."""
        return self._embedder if getattr(self._embedder, "is_local_model", False) else None

    @property
    def unwanted(self) -> bool:
        return self._embedder is None and self._settings.embedder_kind == "none"

    @property
    def dimension(self) -> int | None:
        return self._dimension

    def embed_texts(self, texts: Sequence[str]) -> Vectors:
        """Embed the texts as they are, in one blocking call. Raises a CortexError if that fails."""
        with self._pause_on_failure():
            return self._call_embedder(texts)

    def embed_documents(
        self, texts: Sequence[str], stopped: Callable[[], bool] = lambda: False
    ) -> Iterator[tuple[str, Vectors | CortexError]]:
        """Yield each text with its vector, or with the error that refused it. Raises if the embedder is at fault."""
        cached = self._find_cached(texts)
        yield from cached.items()
        if missing := [text for text in texts if text not in cached]:
            with self._pause_on_failure():
                yield from self._batches.embed_each(missing, stopped)

    @cached_property
    def _batches(self) -> BatchEmbedder[Vectors]:
        from cortex.memory.embed.batches import BatchEmbedder  # most commands embed no documents

        return BatchEmbedder(self._call_embedder, self.prefixes.document)

    def _find_cached(self, texts: Sequence[str]) -> dict[str, Vectors]:
        """Return the query vectors that can serve for these documents. A newly stored fact's text has one."""
        if self.prefixes.query != self.prefixes.document:
            return {}
        for in_flight in filter(None, map(self._in_flight.get, texts)):
            in_flight.wait(_REUSE_WAIT_SECONDS)
        with self._queries_lock:
            return {text: self._queries[text] for text in texts if text in self._queries}

    @contextmanager
    def _pause_on_failure(self) -> Iterator[None]:
        if self.last_error is not None and not self.breaker.allow_request():
            raise self.last_error
        try:
            yield
        except CortexError as error:
            self._pause(error)
            raise

    def _call_embedder(self, texts: Sequence[str]) -> Vectors:
        if self._is_foreign:
            texts = [outgoing.screen(text, "search") for text in texts]
        # A child would inherit a half-loaded model, or the locks that the model holds.
        with forks.GATE.delay_fork() if self._in_process else nullcontext():
            embedder = self._open_embedder()
            from cortex.memory.embed.embedder import embed_texts  # it loads NumPy

            started = time.perf_counter()
            with tracing.start_span("embedder.embed", texts=len(texts)):
                embeddings = embed_texts(embedder, texts)
        metrics.EMBEDDING_SECONDS.labels().observe(time.perf_counter() - started)
        self._check_dimension(embeddings.shape[1])
        self.last_error = None
        self.breaker.record_success()
        return embeddings

    async def embed_query(self, text: str) -> Any:
        """Return the vector of a query. The last QUERY_VECTORS_MAX vectors are cached.

        Raises Unavailable if the embedder fails or takes longer than the setting `embedder.timeout_ms`.
        """
        with self._queries_lock:
            cached = self._queries.get(text)
            if cached is not None:
                self._queries.move_to_end(text)
                return cached
            self.questions += 1
        self._in_flight[text] = done = threading.Event()
        try:
            if self.local_model is not None and blocking.is_blocking_call():
                vector = self.embed_texts([text])[0]
            else:
                vector = (await self.embed_in_thread([self.prefixes.query + text]))[0]
            self.cache_query(text, vector)
            return vector
        finally:
            self._in_flight.pop(text, None)
            done.set()

    def cache_query(self, text: str, vector: Any) -> None:
        if len(text) <= QUERY_REMEMBERED_CHARS_MAX:
            with self._queries_lock:
                self._queries[text] = vector
                while len(self._queries) > QUERY_VECTORS_MAX:
                    self._queries.popitem(last=False)

    def get_cached_query(self, text: str) -> Any:
        """Return a query's vector, or None if it is not cached."""
        return self._queries.get(text)

    async def embed_in_thread(self, texts: Sequence[str]) -> Vectors:
        try:
            return await call_with_timeout(lambda: self.embed_texts(texts), self._settings.embedder_timeout_ms / 1000)
        except Unavailable as error:
            if self.last_error is None and error.retry_after_ms is None:
                self._pause(error)
            raise

    def _pause(self, error: CortexError) -> None:
        """Pause a failed embedder. The pause doubles with each failure."""
        self.breaker.record_failure()
        self.last_error = error

    def _check_dimension(self, dimension: int) -> None:
        if self._dimension not in {None, dimension}:
            message = f"the embedder {self.name} changed its vector dimension from {self._dimension} to {dimension}"
            raise Unavailable(message, "fix or replace the embedder; see docs/concepts/search.md")
        self._dimension = dimension

    @property
    def paused(self) -> bool:
        return self.last_error is not None

    @property
    def retry_after_seconds(self) -> float:
        """The time left in the pause that a rate-limited embedding server requested, or 0."""
        pause: float = getattr(self._embedder, "retry_after_seconds", 0.0)
        return max(pause, (self.breaker.left_ms + 1) / 1000) if pause else 0.0

    def knows_words(self, text: str) -> bool:
        """Return False if the loaded local model splits `text` into word fragments, else True. Never loads a model."""
        knows = getattr(self._embedder, "knows_words", None)
        return knows is None or bool(knows(text))

    def forget_queries(self) -> None:
        """Clear the query cache, because a query may have quoted a forgotten fact."""
        with self._queries_lock:
            self._queries.clear()

    def _open_embedder(self) -> Embedder:
        with self._open_lock:
            if self._embedder is None:
                self._embedder = choose.open_embedder(self._settings)
                self._name = _check_name(self._embedder)
            return self._embedder


def _check_name(embedder: Embedder) -> str:
    from cortex.memory.embed.embedder import check_name  # it loads NumPy

    return check_name(embedder)
