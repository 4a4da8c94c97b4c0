"""Embedding in batches that the embedder accepts, so that one refused text does not hold back the others."""

from collections.abc import Callable, Iterable, Iterator, Sequence

from cortex.base import limits
from cortex.base.providers.retries import BatchSplitter, ProviderError
from cortex.errors import CortexError

TEST_TEXT = "is there an embedder?"
# The batch size after a larger batch has timed out. A slow server would otherwise never finish one.
SLOW_EMBEDDER_BATCH = 8


class BatchEmbedder[V]:
    """Passes texts to `embed` with a prefix, and remembers how many it accepts at once. Threads may share it."""

    def __init__(
        self, embed: Callable[[Sequence[str]], Iterable[V]], prefix: str, size_max: int = limits.EMBED_BATCH
    ) -> None:
        self._embed = embed
        self._prefix = prefix
        self._size_max = size_max

    def embed_each(
        self, texts: Sequence[str], stopped: Callable[[], bool] = lambda: False
    ) -> Iterator[tuple[str, V | CortexError]]:
        """Yield each text with its vector, or with the error that refused it. Raise if the embedder is at fault."""
        splitter = BatchSplitter(texts, self._size_max)
        repeated: list[str] = []
        for batch in splitter:
            if stopped():
                return
            try:
                vectors = self._embed([self._prefix + text for text in batch])
            except CortexError as error:
                refusal = self._confirm_refusal(error, len(batch))
                if len(batch) == 1 and refusal is not error and batch != repeated:
                    repeated = batch  # an unexplained failure may have been a short outage
                    splitter.repeat()
                elif not splitter.split(refusal):
                    yield batch[0], error
            else:
                yield from zip(batch, vectors, strict=True)
        # Until the end, one long text could still turn out to be the reason for the smaller size.
        self._size_max = min(self._size_max, splitter.size_max)

    def _confirm_refusal(self, error: CortexError, size: int) -> ProviderError:
        """Return a failure as a refusal of the batch's texts. Raise if the embedder would fail on any text."""
        refusal = ProviderError(error.message)
        match error:
            case ProviderError(is_refusal=True) if size > 1:
                return error
            case ProviderError(is_refusal=True):
                refusal = error
            case ProviderError(cause="unknown" | "bad_response"):  # each provider words its batch limit differently
                refusal.cause = "too_large"
            case ProviderError():
                if error.cause == "timeout" and size > SLOW_EMBEDDER_BATCH:
                    self._size_max = SLOW_EMBEDDER_BATCH
                raise error
            case _:
                refusal.cause = "content_refused"
        self._embed([TEST_TEXT])
        return refusal
