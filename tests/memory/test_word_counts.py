"""All word-counting methods for project-limited search agree with SQLite's counts."""

import json
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from cortex.db.connect import Tx
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.index import full_text, small_projects
from cortex.memory.ops.facts.write import ForgetFact, NewFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.search import scoped_bm25
from cortex.memory.search.scoped_bm25 import WordCounter
from cortex.ops.permissions import Permissions
from memory_harness import Clock, Memory

TEXTS = (
    "Invoices, invoices and more invoicing",
    "The p1 incident delayed an invoice",
    "請求書は毎月三日に送る。請求 Redis",
    "Die Rechnungen und die Rechnung sind fällig",
    "ส่งใบแจ้งหนี้ทุกเดือน ส่งใบแจ้งหนี้",
    "aપing and Redis " + "word " * 300,
)
QUERIES = ("invoice p1", "請求 書 redis", "wann sind die Rechnungen fällig", "ใบแจ้งหนี้", "aપing word", "nothing")
WAYS = {
    "direct": {},
    "callback": {"CALLBACK_SHARE": 2},
    "callback, many projects": {"CALLBACK_SHARE": 2, "PROJECTS_NAMED_MAX": 0},
    "list and query": {"CALLBACK_SHARE": 0, "CALLBACK_ROWS_MAX": 0, "LOOKUP_SHARE": 0},
    "list and lookup": {"CALLBACK_SHARE": 0, "CALLBACK_ROWS_MAX": 0, "PROJECTS_NAMED_MAX": 0},
}


@pytest.fixture(scope="module")
def tx(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tx]:
    folder = tmp_path_factory.mktemp("counts")
    with Memory(folder / "memory.db", folder, Clock(), embedder_kind="none") as memory:
        for project in "abc":
            for seq, text in enumerate(TEXTS):
                memory.store(text, project=project, thread="talk", seq=seq, tags=["invoice", "redis"][: seq % 3])
        memory.call(ForgetFact(id=memory.store("A forgotten invoice", project="a").id))
        with closing(memory.sql()) as connection:
            connection.register_fts5_function("describe_row", describe_row)
            yield connection


def describe_row(api: Any) -> str:
    """The length of a row, and the column of each occurrence of each phrase."""
    located = (enumerate(api.phrase_locations(phrase)) for phrase in range(api.phrase_count))
    return json.dumps([api.column_size(-1), *(column for each in located for column, offsets in each for _ in offsets)])


def count_with_sqlite(tx: Tx, index: full_text.Index, phrase: str, projects: tuple[int, ...]) -> dict[int, Any]:
    """For each match, its weighted count and its length."""
    weights = [round(float(weight) * scoped_bm25.UNITS) for weight in index.weights.split(",")]
    rows = tx.execute(
        f"SELECT rowid, describe_row({index.table}) FROM {index.table} WHERE {index.table} MATCH ?",
        (full_text.match_phrases([phrase], projects, index),),
    )
    described = {row: json.loads(text) for row, text in rows}
    return {row: (sum(weights[column] for column in columns), size) for row, (size, *columns) in described.items()}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("projects", [(2,), (1, 3), (1, 2, 3)])
@pytest.mark.parametrize("index", [full_text.FACTS, full_text.WINDOWS], ids=["facts", "windows"])
def test_counts_match_sqlite(
    tx: Tx, monkeypatch: pytest.MonkeyPatch, way: str, projects: tuple[int, ...], index: full_text.Index
) -> None:
    for name, setting in WAYS[way].items():
        monkeypatch.setattr(scoped_bm25, name, setting)
    if way != "direct":
        monkeypatch.setattr(small_projects, "ROWS_MAX", 0)
    counter = WordCounter(tx, index, projects)

    assert len(TEXTS) * len(projects) == counter.rows
    for query in QUERIES:
        phrases = full_text.parse(query, None).words.split(" OR ")
        counts = counter.count_phrases(phrases)
        assert (query != "nothing") == any(phrase.rows for phrase in counts)
        for phrase, (having, rows) in zip(phrases, counts, strict=True):
            lengths = counter.read_lengths(having) if having else {}
            found = {row: (count, lengths[row]) for row, count in having.items()}
            assert count_with_sqlite(tx, index, phrase, projects) == found
            assert len(found) == rows


@pytest.mark.parametrize("way", WAYS)
def test_only_the_latest_matches_are_read_above_the_limit(tx: Tx, monkeypatch: pytest.MonkeyPatch, way: str) -> None:
    for name, setting in {**WAYS[way], "MATCHES_MAX": 3}.items():
        monkeypatch.setattr(scoped_bm25, name, setting)
    every = count_with_sqlite(tx, full_text.FACTS, '"invoice"', (1, 2))

    [counts] = WordCounter(tx, full_text.FACTS, (1, 2)).count_phrases(['"invoice"'])

    assert ({row: every[row][0] for row in sorted(every)[-3:]}, len(every)) == counts


def test_tokenizer_matches_the_full_text_indexes(tx: Tx) -> None:
    declared = "SELECT name FROM sqlite_schema WHERE instr(sql, ?) ORDER BY name"

    assert tx.execute(declared, (f"tokenize = '{full_text.TOKENIZER}'",)).get == [
        "revision_fts",
        "turn_fts",
        "window_fts",
    ]


def test_a_project_is_counted_again_when_it_changes(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scoped_bm25, "CACHED_ROWS_MIN", 0)
    first = memory.store("One")
    with closing(memory.sql()) as tx:
        sizes = [WordCounter(tx, full_text.FACTS, (1,)).rows]
        memory.store("Two")
        sizes.append(WordCounter(tx, full_text.FACTS, (1,)).rows)
        memory.call(ForgetFact(id=first.id))
        sizes.append(WordCounter(tx, full_text.FACTS, (1,)).rows)

    assert sizes == [1, 2, 1]


def search_limited(memory: Memory, query: str, **fields: Any) -> list[str]:
    grant = Permissions(reach=ProjectAccess(("work",)), key="k")
    return [hit.fact.content for hit in memory.call(SearchFacts(query=query, **fields), grant=grant).hits]


def test_the_best_of_many_matches_is_found_without_a_callback(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(WordCounter, "_count_by_callback", None)
    memory.hold_background()
    best = memory.store("Invoices, invoices").content
    tagged = memory.store("A long and winding remark that is about invoices", tags=["late"]).content
    for first in (0, 600):
        memory.call(StoreFacts(facts=[NewFact(content=f"Note {first + n} on invoices") for n in range(600)]))

    assert search_limited(memory, "invoices", top_k=2) == [best, "Note 0 on invoices"]
    assert search_limited(memory, "invoices", tags=["late"]) == [tagged]


def test_stored_sessions_do_not_make_a_word_common(memory: Memory) -> None:
    for number in range(9):
        memory.store(f"Session {number} about the deploy", type="episode", key=f"session {number}")
    for text in ("Redis holds the queue", "Redis holds the cache", "The deploy takes ten minutes"):
        memory.store(text)

    assert search_limited(memory, "deploy redis")[0] == "The deploy takes ten minutes"
