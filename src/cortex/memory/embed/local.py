"""The local embedding model. It turns a text into a 384-dimensional vector, on one thread and offline."""

import os
import re
from collections.abc import Callable, Sequence
from pathlib import Path

# Set this before importing onnxruntime. Without it, some builds log telemetry events and upload them.
os.environ["ORT_DISABLE_TELEMETRY"] = "1"

import numpy as np
import onnxruntime as ort  # type: ignore[import-untyped]
from onnxruntime.capi import onnxruntime_pybind11_state as refusals  # type: ignore[import-untyped]
from tokenizers import Tokenizer, Truncation

from cortex.base.system import machine
from cortex.base.system.thread_pool import ThreadPool
from cortex.errors import Unavailable
from cortex.memory.embed import model_files
from cortex.memory.embed.embedder import Vectors
from cortex.memory.embed.model_files import LocalModel
from cortex.memory.embed.unigram import UnigramTokenizer

_CHARS_PER_TOKEN_MAX = 64

# A text is "fragmented" at this many tokens per word or more, unless its tokens are long (compound words).
_FRAGMENTS_PER_WORD = 2
_FRAGMENT_LETTERS = 2.5
_JUDGED_CHARS = 250
_WORD = re.compile(r"[^\W\d_]+")
_NOT_LATIN_FROM = "\u0370"

# The errors that onnxruntime raises for a graph that it cannot run. They have no common base class.
_REFUSALS = (refusals.Fail, refusals.InvalidGraph, refusals.NotImplemented, refusals.RuntimeException)


# A batch uses two threads and a query uses one. Either way, each text is embedded separately.
THREADS = min(2, machine.count_cores())
_SHARED_TEXTS_MIN = 4


class LocalEmbedder:
    """A local model, loaded from a folder and verified. `embed` may be called from several threads at once."""

    # It cannot hang, and it works in a forked child.
    is_local_model = True

    def __init__(self, folder: Path, model: LocalModel = model_files.ENGLISH) -> None:
        """Load the model. Raises NotFound if it is missing, and Corrupt if it was truncated or altered."""
        model_files.check(folder, model)
        self.name = model.version
        self._multilingual = model == model_files.MULTILINGUAL
        self._pool = ThreadPool(THREADS, "cortex-model")
        self._tokenize = open_tokenizer(folder, model)
        self._session = open_session(folder, model)

    def embed(self, texts: Sequence[str], /) -> Vectors:
        """Return one row for each text. Only the first 256 tokens of a text are read."""
        if not texts:
            return np.empty((0, model_files.DIMENSION), "f4")
        if len(texts) < _SHARED_TEXTS_MIN:
            return np.concatenate([self._embed_one(text) for text in texts])
        return np.concatenate(list(self._pool.map(self._embed_one, texts)))

    def knows_words(self, text: str) -> bool:
        """Return False for text that the model reads as fragments: gibberish, bare jargon or an unknown script.

        The vector of such a text is near that of any other unreadable text, so a high cosine proves nothing.
        """
        words = _WORD.findall(text[:_JUDGED_CHARS])
        letters = "".join(words)
        if 2 * sum(letter >= _NOT_LATIN_FROM for letter in letters) > len(letters):
            return self._multilingual  # in other writing systems, ordinary text has short tokens too
        tokens = len(self._tokenize(" ".join(words))) - 2
        return tokens < _FRAGMENTS_PER_WORD * len(words) or len(letters) > _FRAGMENT_LETTERS * tokens

    def _embed_one(self, text: str) -> Vectors:
        tokens = self._tokenize(text)
        # Texts are not batched. A batch shares one quantization range, so a text's vector would depend on its
        # neighbors.
        (vectors,) = self._session.run(["vector"], {"input_ids": np.array([tokens], dtype=np.int64)})
        result: Vectors = vectors
        return result


def open_tokenizer(folder: Path, model: LocalModel) -> Callable[[str], list[int]]:
    """Return a function that encodes a text in at most `model.tokens_max` tokens, including start and end tokens."""
    path = folder / model.tokenizer.name
    if model == model_files.MULTILINGUAL:
        unigram = UnigramTokenizer(path, model.tokens_max)
        return lambda text: unigram.encode(_clip_text(text, model))
    tokenizer = Tokenizer.from_file(str(path))
    tokenizer.padding = None
    tokenizer.truncation = Truncation(model.tokens_max)
    compiled = tokenizer.compile()
    return lambda text: compiled.encode(_clip_text(text, model)).ids


def _clip_text(text: str, model: LocalModel) -> str:
    """Truncate a text and replace lone surrogates. The tokenizer rejects surrogates and reads all of its input."""
    return text[: _CHARS_PER_TOKEN_MAX * model.tokens_max].encode(errors="replace").decode()


def open_session(folder: Path, model: LocalModel) -> ort.InferenceSession:
    """Load the graph and weights of a verified folder. Raises Unavailable if onnxruntime rejects them."""
    ort.disable_telemetry_events()
    try:
        return ort.InferenceSession(
            str(folder / model.graph.name), _build_options(), providers=["CPUExecutionProvider"]
        )
    except _REFUSALS as error:
        message = f"onnxruntime {ort.__version__} cannot run the local model ({str(error)[:200]})"
        raise Unavailable(message, "install another version of onnxruntime") from None


def _build_options() -> ort.SessionOptions:
    options = ort.SessionOptions()
    options.intra_op_num_threads = 1
    options.inter_op_num_threads = 1
    # The graph must not be optimized further. scripts/generate/make_graph.py explains what the optimizer would do.
    options.graph_optimization_level = ort.GraphOptimizationLevel.ORT_DISABLE_ALL
    # Both options would permanently reserve memory for the longest text, without speeding up typical texts.
    options.enable_cpu_mem_arena = False
    options.enable_mem_pattern = False
    options.log_severity_level = 3
    return options
