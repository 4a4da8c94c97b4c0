"""The reranker matches the published model and handles any input."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.local_model import MODELS, RERANKER_FOLDER, needs_reranker

from cortex import settings
from cortex.errors import Corrupt, Unavailable
from cortex.memory.embed import choose
from cortex.memory.embed.model_files import RERANKER
from cortex.memory.embed.reranker import Reranker, limit_pair_tokens

QUESTION = "When are invoices sent?"
TEXTS = [
    "Invoices are sent out on the third day of each month",
    "Invoices are kept for ten years",
    "The cat sleeps on the warm windowsill",
]
# What transformers gives with the published weights.
LOGITS = [9.239, 1.168, -11.364]


def open_in(folder: Path, **flags: str) -> Reranker:
    return choose.open_reranker(settings.load(flags={"embedder_folder": folder, **flags}))


@pytest.fixture(scope="module")
def reranker() -> Reranker:
    return open_in(MODELS)


@needs_reranker
def test_logits_match_the_full_precision_model(reranker: Reranker) -> None:
    assert pytest.approx(reranker.score(QUESTION, TEXTS), abs=0.4) == LOGITS
    assert reranker.score(QUESTION, []) == []


@needs_reranker
def test_score_is_the_same_alone_batched_and_in_threads(reranker: Reranker) -> None:
    with ThreadPoolExecutor(4) as pool:
        alone = list(pool.map(lambda text: reranker.score(QUESTION, [text])[0], TEXTS * 4))

    assert reranker.score(QUESTION, TEXTS) * 4 == alone


@needs_reranker
@pytest.mark.parametrize("odd", ["", "\0\ud800", "[SEP] 明日", "a," * 500_000], ids=["empty", "junk", "marks", "long"])
def test_odd_questions_and_texts_have_a_score(reranker: Reranker, odd: str) -> None:
    assert all(-15 < logit < 15 for logit in [*reranker.score(odd, [odd, TEXTS[0]]), *reranker.score(QUESTION, [odd])])


@needs_reranker
def test_a_long_question_leaves_room_for_the_text(reranker: Reranker) -> None:
    answer, _, unrelated = reranker.score(QUESTION * 100, TEXTS)

    assert answer > unrelated


def test_long_pairs_share_the_tokens_that_short_ones_leave() -> None:
    assert [limit_pair_tokens([200] * long + [30] * (12 - long)) for long in (1, 6, 12)] == [128, 98, 64]


def test_a_missing_reranker_names_the_command_that_fetches_it(tmp_path: Path) -> None:
    with pytest.raises(Unavailable, match="`cortex model pull reranker`"):
        open_in(tmp_path)


@needs_reranker
def test_an_altered_reranker_is_refused(tmp_path: Path) -> None:
    copy = shutil.copytree(RERANKER_FOLDER, tmp_path / RERANKER.version)
    with (copy / RERANKER.weights.name).open("rb+") as file:
        file.write(b"\x55\xaa")

    with pytest.raises(Corrupt, match="`cortex model pull reranker`"):
        open_in(tmp_path)


def test_reranker_and_embedder_must_fit_the_memory_limit_together() -> None:
    with pytest.raises(Unavailable, match="needs 250 MB, but max_memory_mb is 249"):
        open_in(MODELS, edge_mode="on", max_memory_mb="249")
