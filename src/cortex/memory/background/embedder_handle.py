"""The embedder of a process: opened when first needed, left alone for a while after it failed."""

import importlib
import threading
import time
from collections import OrderedDict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from cortex.base import limits, metrics, tracing
from cortex.base.system.circuit_breaker import Breaker
from cortex.errors import CortexError, Unavailable
from cortex.memory.background.bounded_call import call_with_timeout
from cortex.retrieval.embed import choose
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.retrieval.embed.embedder import Embedder, Vectors

QUERY_VECTORS_MAX = 512
QUERY_REMEMBERED_CHARS_MAX = 2_000
_REUSE_WAIT_SECONDS = 0.5


class EmbedderHandle:
    """One embedder for all threads. `given` is used instead of what the settings choose."""

    def __init__(self, settings: Settings, given: "Embedder | None" = None) -> None:
        self._settings = settings
        self._embedder = given
        self._in_process = given is not None or settings.embedder_kind == "local"
        self._named = None if given is None else str(_protocol().check_name(given))
        self._opening = threading.Lock()
        self._failed: CortexError | None = None
        # Words alone find a good deal, so that nobody waits for an embedder a second time.
        self.breaker = Breaker(failures=1, pause_seconds=1, pause_seconds_max=limits.EMBEDDER_PAUSE_SECONDS_MAX)
        self._dimension: int | None = None
        self._queries: OrderedDict[str, Any] = OrderedDict()
        self._under_way: dict[str, threading.Event] = {}
        # How many queries had to be embedded.
        self.questions = 0
        self._remembering = threading.Lock()

    @property
    def name(self) -> str | None:
        """What the embedder calls itself; None where there is none."""
        return self._named or choose.embedder_name(self._settings)

    def unavailable_reason(self) -> str | None:
        """Why nothing can be embedded now, in one sentence; None where it can, as far as is known. Cheap."""
        if self._failed is not None and self.breaker.state == "open":
            return str(self._failed)
        return self.lacking_for_good()

    def lacking_for_good(self) -> str | None:
        """Why there is no embedder, where that lasts until somebody changes it: no model, or none wanted."""
        return None if self._embedder is not None else choose.why_unavailable(self._settings)

    @property
    def absent(self) -> bool:
        """Whether there is no embedder, until somebody changes that."""
        return self.lacking_for_good() is not None

    @property
    def loaded(self) -> bool:
        """Whether a model is in this process's memory and ready to embed. Never true of a server behind HTTP."""
        return self._in_process and self._embedder is not None and self._failed is None

    @property
    def unwanted(self) -> bool:
        """Whether the settings say that there is to be none."""
        return self._embedder is None and self._settings.embedder_kind == "none"

    @property
    def dimension(self) -> int | None:
        """How many numbers its vectors have; None until the first."""
        return self._dimension

    def vectors(self, texts: Sequence[str]) -> "Vectors":
        """The vectors of texts. Blocks; raises a CortexError where the embedder cannot be had or fails."""
        if self._failed is not None and not self.breaker.allows():
            raise self._failed
        try:
            embedder = self._opened()
            begun = time.perf_counter()
            with tracing.span("embedder.embed", texts=len(texts)):
                found: Vectors = _protocol().embed_texts(embedder, texts)
            metrics.EMBEDDING_SECONDS.labels().observe(time.perf_counter() - begun)
            self._check_dimension(found.shape[1])
        except CortexError as error:
            self._pause(error)
            raise
        self._failed = None
        self.breaker.succeeded()
        return found

    def vectors_reusing_queries(self, texts: Sequence[str]) -> "Vectors":
        """As `vectors`. The reply to a store has embedded the fact as a query already, and that is not done twice."""
        for under_way in filter(None, map(self._under_way.get, texts)):
            under_way.wait(_REUSE_WAIT_SECONDS)
        with self._remembering:
            known = {text: self._queries[text] for text in texts if text in self._queries}
        if not known:
            return self.vectors(texts)
        if missing := [text for text in texts if text not in known]:
            known |= zip(missing, self.vectors(missing), strict=True)
        stacked: Vectors = importlib.import_module("numpy").stack([known[text] for text in texts])
        return stacked

    async def query(self, text: str) -> Any:
        """The vector of one query; the last QUERY_VECTORS_MAX are remembered.

        Raises Unavailable also where there is no answer within the setting `embedder.timeout_ms`.
        """
        with self._remembering:
            known = self._queries.get(text)
            if known is not None:
                self._queries.move_to_end(text)
                return known
            self.questions += 1
        self._under_way[text] = done = threading.Event()
        try:
            found = (await self.embed_in_thread([text]))[0]
            if len(text) <= QUERY_REMEMBERED_CHARS_MAX:
                with self._remembering:
                    self._queries[text] = found
                    while len(self._queries) > QUERY_VECTORS_MAX:
                        self._queries.popitem(last=False)
            return found
        finally:
            self._under_way.pop(text, None)
            done.set()

    async def embed_in_thread(self, texts: Sequence[str]) -> "Vectors":
        """As `vectors`, off the event loop and within the time that the settings give."""
        try:
            return await call_with_timeout(lambda: self.vectors(texts), self._settings.embedder_timeout_ms / 1000)
        except Unavailable as error:
            if self._failed is None and error.retry_after_ms is None:
                self._pause(error)
            raise

    def _pause(self, error: CortexError) -> None:
        """Leave an embedder that failed alone, twice as long each time."""
        self.breaker.failed()
        self._failed = error

    def _check_dimension(self, found: int) -> None:
        if self._dimension not in {None, found}:
            said = f"the embedder {self.name} returned vectors of {found} numbers, and of {self._dimension} before"
            raise Unavailable(said, "mend or replace it: docs/model.md")
        self._dimension = found

    def failure(self) -> CortexError | None:
        """Why the embedder does not answer a plain text now; None where it does, whatever it refused before."""
        self._failed = None
        try:
            self.vectors(["is there an embedder?"])
        except CortexError as error:
            return error
        return None

    @property
    def paused(self) -> bool:
        """Whether the embedder failed last and is left alone for a while."""
        return self._failed is not None

    @property
    def retry_after_seconds(self) -> float:
        """How long until a server that asked for a pause is asked again; 0 where none did."""
        pause: float = getattr(self._embedder, "retry_after_seconds", 0.0)
        return max(pause, (self.breaker.left_ms + 1) / 1000) if pause else 0.0

    def knows_words(self, text: str) -> bool:
        """False where the loaded local model reads `text` as fragments; True for any other embedder. Loads nothing."""
        knows = getattr(self._embedder, "knows_words", None)
        return knows is None or bool(knows(text))

    def forget_queries(self) -> None:
        """Remember no query: one may have quoted what was forgotten."""
        with self._remembering:
            self._queries.clear()

    def _opened(self) -> "Embedder":
        with self._opening:
            if self._embedder is None:
                self._embedder = choose.open_embedder(self._settings)
                self._named = str(_protocol().check_name(self._embedder))
            return self._embedder


def _protocol() -> Any:
    """The module that knows what an embedder is: it imports NumPy, which not every process needs."""
    return importlib.import_module("cortex.retrieval.embed.embedder")
