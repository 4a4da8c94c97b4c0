"""The multilingual model matches the published one, and a database can switch to it."""

import random
from pathlib import Path

import numpy as np
import pytest
from tests.cli import argv
from tests.local_model import MODELS, MULTILINGUAL_FOLDER, needs_model, needs_multilingual
from tokenizers import Tokenizer, Truncation

from cortex import settings
from cortex.memory.embed import choose, local, model_files
from cortex.memory.embed.embedder import embed_texts
from cortex.memory.embed.model_files import ENGLISH, MULTILINGUAL, RERANKER

TEXTS = [
    "Invoices are sent out on the third day of each month",
    "Wann bekommen Kunden ihre Rechnung?",
    "发票每月三号寄出",
    "Кошка спит на тёплом подоконнике",
]
# What transformers gives with the published weights: the cosines of each pair in turn.
COSINES = [0.5341, 0.7181, 0.1118, 0.4854, 0.0910, 0.1102]


@needs_multilingual
def test_cosines_match_full_precision_and_odd_texts_are_embedded() -> None:
    embedder = local.LocalEmbedder(MULTILINGUAL_FOLDER, MULTILINGUAL)

    found = embed_texts(embedder, [*TEXTS, "", "\0\ud800 <s>", "明" * 100_000])

    assert pytest.approx((found @ found.T)[np.triu_indices(len(TEXTS), 1)].tolist(), abs=0.03) == COSINES
    assert list(filter(embedder.knows_words, [*TEXTS, "xyzzy plugh"])) == TEXTS


@pytest.mark.soak
@needs_multilingual
def test_tokens_are_those_of_the_published_tokenizer() -> None:
    tests = Path(__file__).parents[2]
    chance = random.Random(1)
    paths = [*tests.glob("memory/languages/*.json"), *tests.parent.glob("docs/**/*.md")]
    texts = [line for path in paths for line in path.read_text("utf-8").splitlines()]
    texts += ["".join(chr(chance.randrange(top)) for _ in range(300)) for top in (0x250, 0x3000, 0xD800) * 300]
    published = Tokenizer.from_file(str(MULTILINGUAL_FOLDER / MULTILINGUAL.tokenizer.name)).compile()
    truncation = Truncation(MULTILINGUAL.tokens_max)

    tokenize = local.open_tokenizer(MULTILINGUAL_FOLDER, MULTILINGUAL)

    assert [text for text in texts if published.encode(text, truncation=truncation).ids != tokenize(text)] == []


@needs_model
@needs_multilingual
def test_database_switches_models_by_following_the_pull_hint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path))
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))
    monkeypatch.chdir(tmp_path)
    for text in TEXTS[2:]:
        argv.run(["--json", "store", text])
    assert ENGLISH.version == argv.run(["--json", "embed"]).body["embedder"]

    steps = argv.run(["--json", "model", "pull", "multilingual"]).body["next"].splitlines()
    (tmp_path / "config.toml").write_text("\n".join(line for line in steps if line.startswith(" ")))
    embedded = argv.run(["--json", "embed"]).body

    assert str(tmp_path / "config.toml") in steps[0]
    assert embedded == {"embedder": MULTILINGUAL.version, "vectors": 2, "pending": 0, "notes": []}
    assert TEXTS[3] == argv.run(["--json", "search", "Where does the cat sleep?"]).body["hits"][0]["fact"]["content"]
    (tmp_path / "config.toml").unlink()
    assert "set embedder.local_model" in argv.run(["--json", "status"]).body["suggestion"]


@pytest.mark.parametrize(
    ("edge", "reason"), [("off", "`cortex model pull multilingual`"), ("on", "max_memory_mb is 256")]
)
def test_a_model_that_is_missing_or_too_big_is_explained(edge: str, reason: str) -> None:
    chosen = settings.load(flags={"embedder_local_model": "multilingual", "edge_mode": edge})

    assert reason in (choose.explain_unavailable(chosen) or "")


def test_a_local_embedder_is_found_by_the_name_of_its_vectors() -> None:
    names = ["all-MiniLM-L6-v2-int8-1", MULTILINGUAL.version, RERANKER.version, "mine", None]

    assert [model_files.find_embedder(name) for name in names] == [ENGLISH, MULTILINGUAL, None, None, None]
