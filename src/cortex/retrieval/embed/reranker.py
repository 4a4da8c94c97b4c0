"""The reranker: a cross-encoder that reads a question together with a text and scores how well it answers."""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np

from cortex.retrieval.embed import local, model_files
from cortex.retrieval.embed.model_files import RERANKER

# The time of a call grows with the tokens of all its pairs.
CALL_TOKENS_MAX = 768
PAIR_TOKENS_MIN = 48


class Reranker:
    """The model in a folder, loaded and checked. `score` may be called from several threads at once."""

    name = RERANKER.version

    def __init__(self, folder: Path) -> None:
        """Raises NotFound where the model is not there, Corrupt where it was cut short or altered."""
        model_files.check(folder, RERANKER)
        self._pool = ThreadPoolExecutor(local.THREADS, thread_name_prefix="cortex-model")
        self._tokenize = local.open_tokenizer(folder, RERANKER)
        self._session = local.open_session(folder, RERANKER)

    def score(self, question: str, texts: Sequence[str]) -> list[float]:
        """One logit for each text, from about -11 (unrelated) to 11 (an answer).

        At most 128 tokens of a pair are read, and fewer of the longest pairs where all together would exceed
        CALL_TOKENS_MAX. The longer of question and text loses its end first.
        """
        asked = self._tokenize(question)
        answers = [self._tokenize(text)[1:] for text in texts]
        most = limit_pair_tokens([len(asked) + len(answer) for answer in answers])
        return list(self._pool.map(lambda answer: self._score_pair(asked, answer, most), answers))

    def _score_pair(self, question: list[int], text: list[int], most: int) -> float:
        # Joined here: the tokenizer would also pair every part that it cuts off one side with every part of the other.
        question = _truncate(question, max(most // 2, most - len(text)))
        text = _truncate(text, most - len(question))
        types = [0] * len(question) + [1] * len(text)
        inputs = {"input_ids": np.array([question + text], np.int64), "type_ids": np.array([types], np.int64)}
        (logit,) = self._session.run(["logit"], inputs)
        return float(logit.item())


def limit_pair_tokens(lengths: Sequence[int]) -> int:
    """The most tokens of one pair with which pairs of these lengths stay within CALL_TOKENS_MAX."""
    for most in range(RERANKER.tokens_max, PAIR_TOKENS_MIN, -1):
        if sum(min(length, most) for length in lengths) <= CALL_TOKENS_MAX:
            return most
    return PAIR_TOKENS_MIN


def _truncate(tokens: list[int], most: int) -> list[int]:
    """The first tokens, and the last one, which marks the end."""
    return tokens if len(tokens) <= most else [*tokens[: most - 1], tokens[-1]]
