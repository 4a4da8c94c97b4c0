"""Importing an export or another Cortex database reproduces the facts, and is idempotent."""

import csv
import json
import random
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.base import ids, limits
from cortex.documents.formats.records import exported_facts
from cortex.documents.imports.import_request import ImportReport
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.facts import lookup
from cortex.memory.ops.facts.write import NewFact
from cortex.requests import (
    EnablePrivate,
    ExportFacts,
    ForgetFact,
    ImportFiles,
    ListFacts,
    Reindex,
    RetractFact,
    ReviseFact,
    SearchFacts,
    StoreFacts,
    VerifyLedger,
)
from memory_harness import Memory
from sampling import examples

MemoryFactory = Callable[..., Memory]

RELATIONS = "SELECT s.key, predicate, o.key FROM relation JOIN entity AS s ON s.id = subject_id JOIN entity AS o ON o.id = object_id"
WORDS = ["invoice", "backup", "Ann", "Berlin", "deploy", "cache", "請求書", "größe", "March", "uses PostgreSQL"]
ODD_NAMES = ["=1+1", "'x", "-", "007", "a,b", "a;=b", "null", '"q"', " a ", "[1]", "#x", "🚀", "Task"]
ODD_TEXTS = [*ODD_NAMES, "\r\n", "\r", "\n=A1", "\0", "\u2028", "\t", "\\", "\ufeff", "\x1a", "", "", ""]


def random_fact(rng: random.Random, number: int) -> NewFact:
    relation = {"subject": rng.choice(WORDS), "predicate": "owns", "object": f"Thing{number % 9}"}
    shapes: list[dict[str, Any]] = [
        {"type": rng.choice(["decision", *ODD_NAMES]), "confidence": "inferred"},
        {"tags": rng.sample(ODD_NAMES + WORDS, 2), "source": rng.choice(ODD_NAMES)},
        {"key": rng.choice(ODD_NAMES)},
        {"thread": rng.choice(ODD_NAMES[:3]), "seq": number},
        {"valid_from": rng.choice(["1969-03-01T00:00:00.000001Z", "2020-03-01T00:00:00Z", "2999-01-01T00:00:00Z"])},
        {"valid_until": "2021-01-01T00:00:00Z"},
        {"meta": {"relations": [relation], "state": "deleted", "n": [None, 1.5, 10**30, rng.choice(ODD_TEXTS)]}},
    ]
    fields = {name: value for shape in rng.sample(shapes, rng.randrange(4)) for name, value in shape.items()}
    if "valid_until" in fields:
        fields["valid_from"] = "2020-03-01T00:00:00Z"
    content = f"{rng.choice(ODD_TEXTS)}Ann: {' '.join(rng.choices(WORDS, k=rng.randint(1, 9)))} {number}"
    return NewFact(content=content + rng.choice(ODD_TEXTS), project=rng.choice(["work", "user", "2026"]), **fields)


def fill(memory: Memory, count: int, seed: int, *, changes: bool) -> None:
    memory.call(EnablePrivate(share_user=True))  # `describe` reads only the shared database
    rng = random.Random(seed)
    for start in range(0, count, 25):
        stored = memory.call(StoreFacts(facts=[random_fact(rng, start + n) for n in range(25)])).facts
        memory.clock.advance(hours=9)
        if changes:
            for fact in stored[:2]:
                memory.call(ReviseFact(id=fact.id, content=f"{fact.content} cache"))
            for fact in stored[1:3]:
                memory.call(RetractFact(id=fact.id))


def describe(memory: Memory) -> dict[str, Any]:
    """The history of each fact by its short id, the relations, the values of slots, and the answers to searches."""
    memory.call(Reindex())
    with closing(memory.sql()) as tx:
        found: dict[str, Any] = {
            ids.shorten_id(fact_id): [
                {name: getattr(fact, name) for name in (*FACT_FIELDS, "project", "revision")}
                | {"meta": (fact.meta or {}) | {"imported": 0}, "believed": not fact.retired_at}
                for fact in lookup.read_history(tx, fact_id)
            ]
            for (fact_id,) in tx.execute("SELECT id FROM fact").fetchall()
        }
        found["relations"] = sorted(tx.execute(RELATIONS))
    for key in ODD_NAMES:
        found[key] = [fact.content for fact in memory.call(ListFacts(key=key, all_projects=True)).facts]
    for word in WORDS:
        hits = memory.call(SearchFacts(query=f"{word} invoice", all_projects=True, boost=["recency"])).hits
        found[word] = [(hit.fact.content, round(hit.score, 6)) for hit in hits]
    return found


def restore(memory: Memory, path: Path) -> ImportReport:
    return memory.call(ImportFiles(paths=[str(path)], all_projects=True))


def export(memory: Memory, name: str, **request: Any) -> Path:
    memory.call(ExportFacts(output=str(memory.path.with_name(name)), all_projects=True, **request))
    return memory.path.with_name(name)


def list_current(memory: Memory) -> list[str]:
    return sorted(fact.content for fact in memory.call(ListFacts()).facts)


@pytest.mark.parametrize(
    ("name", "history", "count"),
    [
        *[(name, history, examples(50, 100)) for name in ("all.jsonl", "all.csv") for history in (False, True)],
        ("memory.db", True, examples(50, 100)),
        pytest.param("all.jsonl", False, 10_000, marks=pytest.mark.soak),
    ],
)
def test_a_restored_memory_is_the_same(
    memory: Memory, memory_factory: MemoryFactory, name: str, history: bool, count: int
) -> None:
    fill(memory, count, seed=len(name) + history, changes=history or name == "all.jsonl")
    path = memory.path if name == "memory.db" else export(memory, name, history=history)
    other = memory_factory("other.db")
    other.call(EnablePrivate(share_user=True))

    first = restore(other, path)
    again = restore(other, path)

    expected = describe(memory)
    nested = name == "all.jsonl" and not history
    parts = path.read_bytes().count(b"\n") if nested else count
    assert first.files[0].skips == []
    assert len(first.files[0].notices) == nested
    assert first.stored == parts
    assert again.stored == 0
    assert again.duplicates == parts
    assert all(expected[part] for part in ("relations", *WORDS))
    assert describe(other) == expected
    assert other.call(VerifyLedger()).ok


def test_newer_export_applies_changes_and_older_export_reverts_none(
    memory: Memory, memory_factory: MemoryFactory
) -> None:
    day = memory.store("Monday")
    port = memory.store("Port 1")
    other = memory_factory("other.db")
    old = export(memory, "old.jsonl")
    restore(other, old)
    memory.clock.advance(days=1)
    memory.call(ReviseFact(id=day.id, content="Friday"))

    restore(other, export(memory, "new.jsonl"))
    assert restore(other, old).stored == 0
    assert restore(memory, old).stored == 0
    assert list_current(other) == ["Friday", "Port 1"]

    memory.call(RetractFact(id=port.id))
    restore(other, memory.path)
    assert list_current(other) == ["Friday"]


def test_key_that_returns_to_a_value_within_one_batch_keeps_it(memory: Memory, memory_factory: MemoryFactory) -> None:
    memory.call(StoreFacts(facts=[NewFact(content=value, key="day") for value in ("Monday", "Friday", "Monday")]))
    other = memory_factory("other.db")
    path = export(memory, "all.jsonl")

    assert [restore(other, path).stored for _ in range(2)] == [3, 0]
    assert list_current(other) == ["Monday"]


def test_a_fact_that_both_sides_changed_keeps_both_texts(memory: Memory, memory_factory: MemoryFactory) -> None:
    fact = memory.store("Monday")
    other = memory_factory("other.db")
    restore(other, memory.path)
    other.call(ReviseFact(id=ids.shorten_id(fact.id), content="Tuesday"))
    memory.clock.advance(days=1)
    memory.call(ReviseFact(id=fact.id, content="Friday"))

    assert [restore(other, memory.path).stored for _ in range(2)] == [1, 0]
    assert list_current(other) == ["Friday", "Tuesday"]


def test_source_database_is_unchanged_and_forgotten_facts_are_skipped(
    memory: Memory, memory_factory: MemoryFactory
) -> None:
    memory.store("full", meta={"a": "b " * (limits.META_BYTES_MAX // 2 - 5)})
    memory.call(ForgetFact(id=memory.store("gone").id))
    memory.close()
    other = memory_factory("other.db")
    before = memory.path.read_bytes()

    report = restore(other, memory.path)

    assert list_current(other) == ["full"]
    assert report.skipped == 1
    assert report.exit_code == 0
    assert memory.path.read_bytes() == before


def test_text_stays_text_in_a_spreadsheet(memory: Memory) -> None:
    risky = ["=1+1", "+43 1", "-x", "@a", " =A1", "007", "1/2", "1e5", "March 3", "TRUE"]
    for content in [*risky, "3 apples", "a;=B1"]:
        memory.store(content)

    with export(memory, "all.csv").open(encoding="utf-8-sig", newline="") as file:
        cells = [row["content"] for row in csv.DictReader(file)]

    assert [*(f"'{text}" for text in risky), "3 apples", "a;'=B1"] == cells


@given(st.text(alphabet="'=+;\n\" a1(", max_size=12))
def test_escaped_cell_round_trips(text: str) -> None:
    assert text == exported_facts.unguard_cell(exported_facts.guard_cell(text))


def test_export_lines_have_current_facts_and_only_same_project_history(memory: Memory) -> None:
    memory.store("elsewhere", project="other")
    memory.call(ReviseFact(id=memory.store("Monday").id, content="Friday"))
    memory.call(RetractFact(id=memory.store("wrong").id))

    lines = map(json.loads, export(memory, "all.jsonl").read_text().splitlines())

    retired = {line["content"]: [one["content"] for one in line.get("retired", ())] for line in lines}
    assert retired == {"elsewhere": [], "Friday": ["wrong", "Monday"]}
    assert '"retired"' not in export(memory, "shared.jsonl", believed_only=True).read_text()


@pytest.mark.parametrize("name", ["all.jsonl", "all.csv"])
def test_an_old_export_restores_forgotten_facts_only_on_request(
    memory: Memory, memory_factory: MemoryFactory, name: str
) -> None:
    short_id = ids.shorten_id(memory.store("private").id)
    other = memory_factory("other.db")
    path = export(memory, name)
    restore(other, path)

    for each in (memory, other):
        each.call(ForgetFact(id=short_id))
        report = restore(each, path)
        assert list_current(each) == []
        assert report.skipped == 1
        assert report.exit_code == 0

        each.call(ImportFiles(paths=[str(path)], restore_forgotten=True))
        assert list_current(each) == ["private"]
        assert restore(each, path).duplicates == 1
