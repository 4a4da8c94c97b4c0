"""The local model at work: a text becomes 384 numbers, on one thread and without a network."""

import os
import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# Read when onnxruntime is imported: without it some of its builds keep a file of events and send them away. Nothing of
# this process leaves the machine.
os.environ["ORT_DISABLE_TELEMETRY"] = "1"

import numpy as np
import onnxruntime as ort  # type: ignore[import-untyped]
from onnxruntime.capi import onnxruntime_pybind11_state as refusals  # type: ignore[import-untyped]
from tokenizers import Tokenizer

from cortex.base.system import machine
from cortex.errors import Unavailable
from cortex.retrieval.embed import model_files
from cortex.retrieval.embed.embedder import Vectors
from cortex.retrieval.embed.model_files import LocalModel
from cortex.retrieval.embed.unigram import UnigramTokenizer

_CHARS_PER_TOKEN_MAX = 64

# Text is in fragments from this many tokens a word on, unless the tokens are long, as those of compounds are.
_FRAGMENTS_PER_WORD = 2
_FRAGMENT_LETTERS = 2.5
_JUDGED_CHARS = 250
_WORD = re.compile(r"[^\W\d_]+")
_NOT_LATIN_FROM = "\u0370"

# Those that onnxruntime raises for a graph that it cannot run; they have no parent of their own.
_REFUSALS = (refusals.Fail, refusals.InvalidGraph, refusals.NotImplemented, refusals.RuntimeException)


# Many texts share two threads, a question has one. Each text is embedded by itself all the same.
THREADS = min(2, machine.cores())
_SHARED_TEXTS_MIN = 4


class LocalEmbedder:
    """The model in a folder, loaded and checked. `embed` may be called from several threads at once."""

    def __init__(self, folder: Path, model: LocalModel = model_files.ENGLISH) -> None:
        """Raises NotFound where the model is not there, Corrupt where it was cut short or altered."""
        model_files.check(folder, model)
        self.name = model.version
        self._multilingual = model == model_files.MULTILINGUAL
        self._pool = ThreadPoolExecutor(THREADS, thread_name_prefix="cortex-model")
        self._tokenize = open_tokenizer(folder, model)
        self._session = open_session(folder, model)

    def embed(self, texts: Sequence[str], /) -> Vectors:
        """One row for each text. What is past the first 256 tokens of a text is not read."""
        if not texts:
            return np.empty((0, model_files.DIMENSION), "f4")
        if len(texts) < _SHARED_TEXTS_MIN:
            return np.concatenate([self._one(text) for text in texts])
        return np.concatenate(list(self._pool.map(self._one, texts)))

    def knows_words(self, text: str) -> bool:
        """False for text that the model reads as fragments: gibberish, bare jargon, a script it was not trained on.

        The vector of such a text is near that of any other unreadable text, so a high cosine proves nothing.
        """
        words = _WORD.findall(text[:_JUDGED_CHARS])
        letters = "".join(words)
        if 2 * sum(letter >= _NOT_LATIN_FROM for letter in letters) > len(letters):
            return self._multilingual  # in other scripts, ordinary text has short tokens too
        tokens = len(self._tokenize(" ".join(words))) - 2
        return tokens < _FRAGMENTS_PER_WORD * len(words) or len(letters) > _FRAGMENT_LETTERS * tokens

    def _one(self, text: str) -> Vectors:
        tokens = self._tokenize(text)
        # One at a time: with others beside it, a text would be quantised in their range and come out different.
        (vectors,) = self._session.run(["vector"], {"input_ids": np.array([tokens], dtype=np.int64)})
        found: Vectors = vectors
        return found


def open_tokenizer(folder: Path, model: LocalModel) -> Callable[[str], list[int]]:
    """A function from a text to at most `model.tokens_max` tokens, of which the first and last mark start and end."""
    path = folder / model.tokenizer.name
    if model == model_files.MULTILINGUAL:
        unigram = UnigramTokenizer(path, model.tokens_max)
        return lambda text: unigram.encode(_clip_text(text, model))
    tokenizer = Tokenizer.from_file(str(path))
    tokenizer.no_padding()
    tokenizer.enable_truncation(model.tokens_max)
    return lambda text: tokenizer.encode(_clip_text(text, model)).ids


def _clip_text(text: str, model: LocalModel) -> str:
    """The start of a text, fit for a tokenizer: that reads all of it before it cuts, and takes no lone surrogates."""
    return text[: _CHARS_PER_TOKEN_MAX * model.tokens_max].encode(errors="replace").decode()


def open_session(folder: Path, model: LocalModel) -> ort.InferenceSession:
    """Load the graph and weights of a folder that was checked. Raises Unavailable where onnxruntime refuses them."""
    ort.disable_telemetry_events()
    try:
        return ort.InferenceSession(str(folder / model.graph.name), _options(), providers=["CPUExecutionProvider"])
    except _REFUSALS as error:
        found = f"onnxruntime {ort.__version__} does not run the local model ({str(error)[:200]})"
        raise Unavailable(found, "install another version of it") from None


def _options() -> ort.SessionOptions:
    options = ort.SessionOptions()
    options.intra_op_num_threads = 1
    options.inter_op_num_threads = 1
    # The graph is in its final form; see scripts/make_graph.py for what the optimizer would do to it.
    options.graph_optimization_level = ort.GraphOptimizationLevel.ORT_DISABLE_ALL
    # Both keep the memory of the longest text for good, and make a text of usual length no faster.
    options.enable_cpu_mem_arena = False
    options.enable_mem_pattern = False
    options.log_severity_level = 3
    return options
