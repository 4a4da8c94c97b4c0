"""The reranker: a cross-encoder that scores how well a text answers a question."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from cortex.base.system.thread_pool import ThreadPool
from cortex.memory.embed import local, model_files
from cortex.memory.embed.model_files import RERANKER

# A call's duration grows with the total number of tokens in its pairs.
CALL_TOKENS_MAX = 768
PAIR_TOKENS_MIN = 48


class Reranker:
    """The reranker model, loaded from a folder and verified. `score` may be called from several threads at once."""

    name = RERANKER.version

    def __init__(self, folder: Path) -> None:
        """Load the model. Raises NotFound if it is missing, and Corrupt if it was truncated or altered."""
        model_files.check(folder, RERANKER)
        self._pool = ThreadPool(local.THREADS, "cortex-model")
        self._tokenize = local.open_tokenizer(folder, RERANKER)
        self._session = local.open_session(folder, RERANKER)

    def score(self, question: str, texts: Sequence[str]) -> list[float]:
        """Return one logit for each text, from about -11 (unrelated) to 11 (an answer).

        At most 128 tokens of a pair are read. The longest pairs get fewer if the total would exceed CALL_TOKENS_MAX.
        The longer of the question and the text is truncated first.
        """
        question_tokens = self._tokenize(question)
        answers = [self._tokenize(text)[1:] for text in texts]
        max_tokens = limit_pair_tokens([len(question_tokens) + len(answer) for answer in answers])
        return list(self._pool.map(lambda answer: self._score_pair(question_tokens, answer, max_tokens), answers))

    def _score_pair(self, question: list[int], text: list[int], max_tokens: int) -> float:
        # Join the pair here. The tokenizer would also encode every combination of the truncated parts.
        question = _truncate(question, max(max_tokens // 2, max_tokens - len(text)))
        text = _truncate(text, max_tokens - len(question))
        types = [0] * len(question) + [1] * len(text)
        inputs = {"input_ids": np.array([question + text], np.int64), "type_ids": np.array([types], np.int64)}
        (logit,) = self._session.run(["logit"], inputs)
        return float(logit.item())


def limit_pair_tokens(lengths: Sequence[int]) -> int:
    """Return the largest token limit per pair that keeps pairs of these lengths within CALL_TOKENS_MAX."""
    for max_tokens in range(RERANKER.tokens_max, PAIR_TOKENS_MIN, -1):
        if sum(min(length, max_tokens) for length in lengths) <= CALL_TOKENS_MAX:
            return max_tokens
    return PAIR_TOKENS_MIN


def _truncate(tokens: list[int], max_tokens: int) -> list[int]:
    return tokens if len(tokens) <= max_tokens else [*tokens[: max_tokens - 1], tokens[-1]]
