"""The threshold for facts that are added to a prompt, on model-labelled prompts."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import cortex
from cortex.bench import corpus
from local_model import MODELS, needs_model

LABELLED = json.loads((Path(__file__).parent / "labelled_prompts.json").read_text(encoding="utf-8"))
FACTS = [entry["fact"] for entry in LABELLED["facts"]]
RELATED = [(prompt, entry["fact"]) for entry in LABELLED["facts"] for prompt in entry["prompts"]]
UNRELATED = [prompt for prompts in LABELLED["unrelated"].values() for prompt in prompts]
LOG = "".join(f"12:00:{n % 60:02} INFO scheduler heartbeat {n} acknowledged by shard {n % 7}\n" for n in range(200))


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[Any]:
    with cortex.open(tmp_path / "m.db", home=tmp_path, project="shop", embedder_kind="none") as opened:
        yield opened


def store(memory: Any, texts: list[str], **fields: str) -> None:
    for start in range(0, len(texts), 100):
        memory.store_batch([{"content": text, **fields} for text in texts[start : start + 100]])


def select(memory: Any, prompt: str) -> list[str]:
    return [fact.content for fact in memory.hook_facts(prompt).facts[:3]]


@pytest.mark.parametrize("others", [0, pytest.param(20_000, marks=pytest.mark.soak)])
def test_most_related_prompts_get_their_fact_and_few_others_get_any(memory: Any, others: int) -> None:
    store(memory, [*FACTS, *(text.content for text in corpus.generate_facts(others))])

    hits = sum(fact in select(memory, prompt) for prompt, fact in RELATED)
    false_alarms = sum(bool(select(memory, prompt)) for prompt in UNRELATED)

    assert hits >= 0.7 * len(RELATED)
    assert false_alarms <= 0.15 * len(UNRELATED)


def test_matching_works_with_three_facts_despite_unrelated_data(memory: Any) -> None:
    store(memory, FACTS[:3])
    store(memory, [f"Invoices of batch {number} are late" for number in range(30)], project="other")
    for number in range(30):
        memory.store(f"Files written: invoices/{number}.py", type="episode", key=f"session {number}")

    assert select(memory, "When do invoices go out?") == [FACTS[0]]
    assert select(memory, "ok go on") == []


@needs_model
def test_semantic_match_needs_no_shared_word(tmp_path: Path) -> None:
    with cortex.open(
        tmp_path / "m.db", home=tmp_path, project="shop", embedder_kind="local", embedder_folder=MODELS
    ) as memory:
        store(memory, [*FACTS[:3], "发票每月三号寄出", "Pictures are shrunk to thumbnails"])
        memory.embed()

        assert select(memory, "how do we resize images?") == ["Pictures are shrunk to thumbnails"]
        assert [select(memory, prompt) for prompt in ("write a haiku", "把按钮改成蓝色")] == [[], []]


def test_long_prompt_is_matched_by_its_ends_and_identifiers(memory: Any) -> None:
    store(memory, FACTS)

    assert select(memory, f"What is this?\n{LOG}") == []
    assert select(memory, f"The staging server says:\n{LOG}") == [FACTS[1]]
    assert select(memory, f"{LOG * 50}That is from the staging server") == [FACTS[1]]
    assert select(memory, f"What is this?\n{LOG}read ECONNRESET\n{LOG}") == [FACTS[16]]


@pytest.mark.parametrize(
    "prompt", ["", '" OR * NEAR( project:', "x" * 100_000, "a_" * 50_000, "猫" * 50_000, "é\u0301 ²½ İİ"], ids=len
)
def test_junk_selects_nothing(memory: Any, prompt: str) -> None:
    store(memory, FACTS[:3])

    assert select(memory, prompt) == []
