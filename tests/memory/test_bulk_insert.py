"""Large batches are written table by table, with the same result as small batches."""

import random

import pytest

from cortex.memory.changes import facts
from cortex.memory.ops.facts import commands
from cortex.memory.ops.facts.write import NewFact, StoreFacts

ROWS = (
    (
        "SELECT id, project_id, number, content, type, tags, key, meta, valid_from, valid_until, thread, seq, idx,"
        " fingerprint, grams FROM revision ORDER BY id"
    ),
    "SELECT * FROM turn_window ORDER BY id",
    "SELECT * FROM pending ORDER BY 1, 2",
    "SELECT rowid FROM revision_fts WHERE revision_fts MATCH 'tea OR 发票' ORDER BY 1",
    "SELECT rowid FROM window_fts WHERE window_fts MATCH 'tea' ORDER BY 1",
)


def make_fact(rng):
    shape = rng.choice(
        [
            {},
            {"key": "drink"},
            {"key": "drink", "valid_from": f"2025-0{rng.randint(1, 3)}-01T00:00:00Z"},
            {"thread": "chat", "seq": rng.randint(0, 9)},
            {"tags": ["b", "a"], "meta": {"n": 1}, "type": "decision"},
        ]
    )
    content = rng.choice(["Ana likes tea", "Write to ana@shop.at", "发票每月寄出", f"Box {rng.randint(0, 30)}"])
    return NewFact(content=content, project=rng.choice(["work", "home"]), **shape)


def store_batches(memory, seed):
    memory.hold_background()
    rng = random.Random(seed)
    answers = [memory.call(StoreFacts(facts=[make_fact(rng) for _ in range(50)])) for _ in range(2)]
    shown = [
        (one.content, one.tags, one.meta, one.valid_from, one.duplicate, one.new_project, one.personal)
        for answer in answers
        for one in answer.facts
    ]
    return shown, [memory.sql().execute(query).fetchall() for query in ROWS]


@pytest.mark.parametrize("seed", range(4))
def test_bulk_and_single_inserts_agree(memory_factory, monkeypatch, seed):
    in_bulk = store_batches(memory_factory("bulk.db"), seed)
    monkeypatch.setattr(commands, "STORED_COMPARED_MAX", 1_000)

    assert store_batches(memory_factory("single.db"), seed) == in_bulk


def test_a_batch_that_crosses_the_limit_of_recent_rows_moves_them(memory, monkeypatch):
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 25)

    memory.call(StoreFacts(facts=[NewFact(content=f"Box {n}") for n in range(30)]))

    assert memory.sql().execute("SELECT id FROM fact WHERE tail = ''").fetchall() == []
